package cli

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/admin"
)

// strictValue corrects three habits of package flag: the last of two values silently wins, 010 is octal, and a duration has no days.
type strictValue struct {
	flag.Getter
	given *string // the first value
}

var leadingZeros = regexp.MustCompile(`^([+-]?)0+(\d)`)

func (v *strictValue) Set(text string) error {
	switch v.Get().(type) {
	case time.Duration:
		d, err := admin.ParseDuration(text)
		if err != nil {
			return err
		}
		text = d.String()
	case int, int64, uint64:
		text = leadingZeros.ReplaceAllString(text, "$1$2")
	}
	if v.given != nil && *v.given != text {
		return errors.New("the option is given twice, and takes one value")
	}
	v.given = &text
	return v.Getter.Set(text)
}

func (v *strictValue) IsBoolFlag() bool {
	_, is := v.Get().(bool)
	return is
}

func (v *strictValue) String() string {
	if v.Getter == nil { // package flag calls it on a zero value
		return ""
	}
	return v.Getter.String()
}

// makeStrict wraps the options that take one value in strictValue. Options from FlagSet.Func are not Getters, and may still be repeated.
func makeStrict(flags *flag.FlagSet) {
	flags.VisitAll(func(f *flag.Flag) {
		if getter, ok := f.Value.(flag.Getter); ok {
			f.Value = &strictValue{Getter: getter}
		}
	})
}

var byteUnits = map[string]float64{
	"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9,
	"k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30,
}

// parseBytes reads a size such as 200, 4KiB or 1.5GB.
func parseBytes(text string) (int64, bool) {
	digits := strings.TrimRight(text, "kKmMgGiIbB ")
	unit := byteUnits[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	n, err := strconv.ParseFloat(digits, 64)
	n *= unit
	if err == nil && unit > 0 && n >= 0 && n <= 1<<53 && n == math.Trunc(n) {
		return int64(n), true
	}
	return 0, false
}

// milliseconds formats a non-negative duration for the API. It avoids float64, which would round long durations.
func milliseconds(d time.Duration) string {
	return strings.TrimSuffix(strings.TrimRight(fmt.Sprintf("%d.%06d", d/time.Millisecond, d%time.Millisecond), "0"), ".")
}
