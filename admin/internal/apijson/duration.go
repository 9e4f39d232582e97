package apijson

import (
	"errors"
	"math/big"
	"regexp"
	"strings"
	"time"
)

const day = 24 * time.Hour

var (
	durationTerm  = regexp.MustCompile(`^(\d+\.?\d*|\.\d+) *([^\d. ]+) *`)
	durationUnits = map[string]time.Duration{
		"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond, "ms": time.Millisecond,
		"s": time.Second, "sec": time.Second, "second": time.Second, "seconds": time.Second,
		"m": time.Minute, "min": time.Minute, "minute": time.Minute, "minutes": time.Minute,
		"h": time.Hour, "hour": time.Hour, "hours": time.Hour,
		"d": day, "day": day, "days": day, "w": 7 * day, "week": 7 * day, "weeks": 7 * day,
	}
	errNoDuration   = errors.New("want a duration such as 90s, 1h30m or 7d; the units are ns, us, ms, s, m, h, d and w")
	errLongDuration = errors.New("want a duration of at most 292 years")
)

// ParseDuration implements admin.ParseDuration, which documents the syntax.
func ParseDuration(text string) (time.Duration, error) {
	rest, negative := strings.CutPrefix(strings.TrimSpace(text), "-")
	if !negative {
		rest = strings.TrimPrefix(rest, "+")
	}
	if rest == "0" {
		return 0, nil
	}
	if rest == "" || len(rest) > 100 {
		return 0, errNoDuration
	}
	sum := new(big.Rat)
	for rest != "" {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil || durationUnits[term[2]] == 0 {
			return 0, errNoDuration
		}
		n, _ := new(big.Rat).SetString(term[1]) // the pattern admits only decimal numbers
		sum.Add(sum, n.Mul(n, big.NewRat(int64(durationUnits[term[2]]), 1)))
		rest = rest[len(term[0]):]
	}
	d, ok := roundedUp(sum)
	if !ok {
		return 0, errLongDuration
	}
	if negative {
		d = -d
	}
	return d, nil
}

// roundedUp converts a non-negative number of nanoseconds. It returns false on overflow.
func roundedUp(ns *big.Rat) (time.Duration, bool) {
	whole := new(big.Int).Quo(ns.Num(), ns.Denom())
	if !ns.IsInt() {
		whole.Add(whole, big.NewInt(1))
	}
	return time.Duration(whole.Int64()), whole.IsInt64()
}
