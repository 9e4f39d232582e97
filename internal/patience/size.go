package patience

import "testing"

// Size returns how much a test should try: long with the build tag long, and else short. A newcomer's first
// go test should not take more than two minutes.
func Size(short, long int) int {
	if isLong {
		return long
	}
	return short
}

// OnlyLong skips a test that takes seconds and cannot be made smaller, unless Size returns the long sizes.
func OnlyLong(t testing.TB) {
	t.Helper()
	if !isLong {
		t.Skip("takes seconds: go test -tags long")
	}
}
