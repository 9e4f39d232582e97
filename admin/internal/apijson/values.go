package apijson

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse/admin/internal/apierror"
)

// Millis is a duration that is encoded in milliseconds, with as many decimals as it needs.
type Millis time.Duration

// MarshalJSON implements json.Marshaler.
func (m Millis) MarshalJSON() ([]byte, error) {
	const unit = Millis(time.Millisecond)
	if m%unit == 0 {
		return strconv.AppendInt(nil, int64(m/unit), 10), nil
	}
	return bytes.TrimRight([]byte(big.NewRat(int64(m), int64(unit)).FloatString(6)), "0"), nil
}

// ParseMillis reads a non-negative number of milliseconds. It rounds up to a nanosecond, so that only 0 means 0.
func ParseMillis(text string) (time.Duration, bool) {
	// The float only rules out exponents that would make the exact number huge.
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || len(text) > 40 || !(f >= 0 && f < math.MaxInt64/2e6) {
		return 0, false
	}
	if f == 0 {
		return 0, significantDigits(text) == ""
	}
	exact, ok := new(big.Rat).SetString(text)
	if !ok {
		return 0, false
	}
	return roundedUp(exact.Mul(exact, big.NewRat(int64(time.Millisecond), 1)))
}

// parseExactFloat is strconv.ParseFloat, but refuses an integer that would lose digits, and a number that would become 0. A fraction is
// rounded to the nearest float64, as JSON clients expect.
func parseExactFloat(text string) (float64, error) {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(f) || math.IsInf(f, 0) {
		return f, err
	}
	digits := significantDigits(text)
	for _, precision := range []int{-1, len(digits) - 1} { // the shortest form, or one such as C's %.17g
		if significantDigits(strconv.FormatFloat(f, 'e', precision, 64)) == digits {
			return f, nil
		}
	}
	if f != 0 { // The exponent is then small enough for exact arithmetic.
		if exact, ok := new(big.Rat).SetString(text); ok && !exact.IsInt() {
			return f, nil
		}
	}
	return 0, fmt.Errorf("a 64-bit float would change %.40s to %v; round it, or send a string", text, f)
}

// significantDigits returns the digits of a decimal number without its exponent and without leading and trailing zeros.
func significantDigits(number string) string {
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	return strings.Trim(strings.Replace(mantissa, ".", "", 1), "+-0")
}

// Age truncates d to whole milliseconds. It returns 0 for a negative d, which occurs when a clock was set back.
func Age(d time.Duration) Millis {
	return Millis(max(0, d).Truncate(time.Millisecond))
}

// Time is a time that is encoded in UTC.
type Time time.Time

// IsZero lets the tag omitzero leave out the zero time.
func (t Time) IsZero() bool { return time.Time(t).IsZero() }

// MarshalJSON implements json.Marshaler.
func (t Time) MarshalJSON() ([]byte, error) { return time.Time(t).UTC().MarshalJSON() }

// parseTime reads RFC 3339, also with a space for the T and with an offset without a colon, as databases and date(1) write them. A time
// without an offset is refused, since its zone would be a guess.
func parseTime(text string) (time.Time, error) {
	text = strings.Replace(text, " ", "T", 1)
	if t, err := time.Parse("2006-01-02T15:04:05Z0700", text); err == nil {
		return t, nil
	}
	return time.Parse(time.RFC3339, text)
}

// TextOrBase64 returns b as text if it is valid UTF-8, and otherwise as encoded, in Base64. The other result is empty.
func TextOrBase64(b []byte) (text, encoded string) {
	if utf8.Valid(b) {
		return string(b), ""
	}
	return "", base64.StdEncoding.EncodeToString(b)
}

// DecodeBody is the inverse of TextOrBase64 for a body.
func DecodeBody(text, encoded *string) ([]byte, error) {
	switch {
	case text != nil && encoded != nil:
		return nil, apierror.Invalid("body_base64", "cannot be combined with body")
	case text != nil:
		return []byte(*text), nil
	case encoded == nil:
		return nil, nil
	}
	return DecodeBase64("body_base64", *encoded)
}

// DecodeBase64 decodes the value of a field.
func DecodeBase64(field, encoded string) ([]byte, error) {
	b, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return nil, apierror.Invalid(field, "is not Base64: %v", err)
	}
	return b, nil
}

// IndexOfName returns the index of value in names, or an error for field that lists the valid names.
func IndexOfName(field, value string, names []string) (int, error) {
	if i := slices.Index(names, value); i >= 0 {
		return i, nil
	}
	return 0, apierror.Invalid(field, "is %.40q, want one of: %s", value, strings.TrimPrefix(strings.Join(names, ", "), ", "))
}
