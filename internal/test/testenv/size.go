package testenv

import (
	"flag"
	"strconv"
	"testing"
)

// Size returns the size of a test: long with the build tag long, and otherwise short. A newcomer's first go test should not take more than
// two minutes.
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

// RapidChecks makes rapid.Check try only short cases until the end of t, which must not be parallel. With the build tag long or the flag
// -rapid.checks it does nothing.
func RapidChecks(t testing.TB, short int) {
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "rapid.checks" })
	if isLong || given {
		return
	}
	checks := flag.Lookup("rapid.checks").Value
	before := checks.String()
	set := func(value string) {
		if err := checks.Set(value); err != nil {
			t.Fatal(err)
		}
	}
	set(strconv.Itoa(short))
	t.Cleanup(func() { set(before) })
}
