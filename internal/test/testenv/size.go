package testenv

import (
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"os"
	"strconv"
	"testing"
)

// A run has one of three sizes, since a newcomer's go test should not take more than two minutes:
//
//   - A plain go test is quick. It leaves out the cases that take long, as the functions below say.
//   - With BOURSE_TEST_CASES=all it has every case, in its short size. `make check-all` sets that.
//   - With the build tag long it has every case, in its long size.
func isQuick() bool {
	switch cases := os.Getenv("BOURSE_TEST_CASES"); cases {
	case "", "quick":
		return !isLong
	case "all":
		return false
	default:
		panic(fmt.Sprintf(`BOURSE_TEST_CASES is %q, and must be "all" or "quick"`, cases))
	}
}

// Sample returns all cases, but in a quick run only one in oneIn, and at least one. The name of the test decides which. In a crossing of
// lists, choose a number that shares no factor with their lengths.
func Sample[T any](t testing.TB, oneIn int, cases []T) (sample []T) {
	if !isQuick() || len(cases) == 0 {
		return cases
	}
	first := hashOfName(t) % uint32(min(oneIn, len(cases)))
	for i := int(first); i < len(cases); i += oneIn {
		sample = append(sample, cases[i])
	}
	return sample
}

// SkipUnlessSampled is Sample for the subtests of a table. In a quick run it skips all but about one in oneIn, chosen by their names. Of a
// small table that may be none, so look at the output of go test -v.
func SkipUnlessSampled(t testing.TB, oneIn int) {
	t.Helper()
	if hashOfName(t)%uint32(oneIn) != 0 {
		NotQuick(t)
	}
}

// hashOfName is no CRC, whose low bits would follow the patterns in the names of a crossing.
func hashOfName(t testing.TB) uint32 {
	sum := sha256.Sum256([]byte(t.Name()))
	return binary.BigEndian.Uint32(sum[:])
}

// Quick returns quick in a quick run, and otherwise usual.
func Quick[T any](quick, usual T) T {
	if isQuick() {
		return quick
	}
	return usual
}

// NotQuick skips a test in a quick run.
func NotQuick(t testing.TB) {
	t.Helper()
	if hasVirtualTime() {
		t.Fatal("skip the test outside its bubble, or it counts as passed")
	}
	if isQuick() {
		t.Skip("is not quick: BOURSE_TEST_CASES=all go test")
	}
}

// Size returns the size of a test: long with the build tag long, and otherwise short.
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
