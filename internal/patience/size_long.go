//go:build long || invariants

package patience

const isLong = true
