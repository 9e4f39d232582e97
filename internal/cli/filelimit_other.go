//go:build !unix

package cli

import "math"

// openFileLimit returns how many files this process may have open.
func openFileLimit() int { return math.MaxInt32 }
