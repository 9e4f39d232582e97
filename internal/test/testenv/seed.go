package testenv

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
)

// Seed returns the seed for a randomized test. It is positive, and the test prints it. It is the same in every run, so that a plain go test
// always tries the same cases, but random with the build tag long. The environment variable BOURSE_TEST_SEED overrides both: it is a seed
// to replay, or "fresh".
func Seed() int64 {
	given := os.Getenv("BOURSE_TEST_SEED")
	switch {
	case given == "fresh", given == "" && isLong:
		return 1 + rand.Int64N(1<<40) //nolint:forbidigo // this is the seed that the test prints
	case given == "":
		return 1
	}
	seed, err := strconv.ParseInt(given, 10, 64)
	if err != nil || seed <= 0 {
		panic(fmt.Sprintf(`BOURSE_TEST_SEED is %q, and must be a positive number or "fresh"`, given))
	}
	return seed
}

// SeedRapid makes the tests of package rapid begin with Seed. Call it from an init function of the tests, so that the flag -rapid.seed
// still overrides it.
func SeedRapid() {
	seed := flag.Lookup("rapid.seed")
	if seed.Value.String() != "0" { // RAPID_SEED has set it
		return
	}
	if err := seed.Value.Set(strconv.FormatInt(Seed(), 10)); err != nil {
		panic(err)
	}
}
