//go:build long

package patience

const isLong = true
