package admin

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/big"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// writeJSON sends v. The text has no markup and no control character, so it is safe in a browser and in a terminal.
func writeJSON(w http.ResponseWriter, status int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		writeError(w, err)
		return
	}
	b = append(controlsEscaped(b), '\n')
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	w.WriteHeader(status)
	_, _ = w.Write(b) // an error means that the client is gone
}

// controlsEscaped escapes the control characters that package json leaves: U+007F to U+009F.
func controlsEscaped(b []byte) []byte {
	if bytes.IndexByte(b, 0x7f) < 0 && bytes.IndexByte(b, 0xc2) < 0 {
		return b
	}
	out := make([]byte, 0, len(b)+64)
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == 0x7f:
			out = append(out, `\u007f`...)
		case c == 0xc2 && b[i+1] < 0xa0:
			i++
			out = fmt.Appendf(out, `\u%04x`, b[i])
		default:
			out = append(out, c)
		}
	}
	return out
}

// millis is a duration that JSON has in milliseconds, with as many decimals as it needs.
type millis time.Duration

func (m millis) MarshalJSON() ([]byte, error) {
	const unit = millis(time.Millisecond)
	if m%unit == 0 {
		return strconv.AppendInt(nil, int64(m/unit), 10), nil
	}
	return bytes.TrimRight([]byte(big.NewRat(int64(m), int64(unit)).FloatString(6)), "0"), nil
}

// parseMillis reads a non-negative number of milliseconds. It rounds up to a nanosecond, so that only 0 means 0.
func parseMillis(text string) (time.Duration, bool) {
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
	if f != 0 { // so the exponent is small enough for exact arithmetic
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

// ageMillis is d in whole milliseconds, and 0 if a clock was set back.
func ageMillis(d time.Duration) millis { return millis(max(0, d).Truncate(time.Millisecond)) }

// timeJSON is a time that is written in UTC.
type timeJSON time.Time

func (t timeJSON) IsZero() bool { return time.Time(t).IsZero() }

func (t timeJSON) MarshalJSON() ([]byte, error) { return time.Time(t).UTC().MarshalJSON() }

// parseTime reads RFC 3339, also with a space for the T and with an offset without a colon, as databases and date(1) write them. A time
// without an offset is refused, since its zone would be a guess.
func parseTime(text string) (time.Time, error) {
	text = strings.Replace(text, " ", "T", 1)
	if t, err := time.Parse("2006-01-02T15:04:05Z0700", text); err == nil {
		return t, nil
	}
	return time.Parse(time.RFC3339, text)
}

// textOrBase64 returns b as one of two strings: itself if it is UTF-8, and else in Base64.
func textOrBase64(b []byte) (text, encoded string) {
	if utf8.Valid(b) {
		return string(b), ""
	}
	return "", base64.StdEncoding.EncodeToString(b)
}

// bodyOfJSON is the inverse of textOrBase64 for a body.
func bodyOfJSON(text, encoded *string) ([]byte, error) {
	switch {
	case text != nil && encoded != nil:
		return nil, invalid("body_base64", "cannot be combined with body")
	case text != nil:
		return []byte(*text), nil
	case encoded == nil:
		return nil, nil
	}
	return bytesOfJSON("body_base64", *encoded)
}

func bytesOfJSON(field, encoded string) ([]byte, error) {
	b, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return nil, invalid(field, "is not Base64: %v", err)
	}
	return b, nil
}

// maxExactJSON is the highest integer that every reader of JSON can hold.
const maxExactJSON = 1<<53 - 1

// headersToJSON returns headers as JSON can hold them, and the types that do not show there.
func headersToJSON(all map[string]any) (values map[string]any, types map[string]string) {
	if len(all) == 0 {
		return nil, nil
	}
	values = make(map[string]any, len(all))
	for name, value := range all {
		var kind string
		values[name], kind = headerToJSON(value)
		if kind != "" {
			if types == nil {
				types = map[string]string{}
			}
			types[name] = kind
		}
	}
	return values, types
}

func headerToJSON(value any) (shown any, kind string) {
	switch v := value.(type) {
	case []byte:
		return base64.StdEncoding.EncodeToString(v), "bytes"
	case string:
		if !utf8.ValidString(v) {
			return base64.StdEncoding.EncodeToString([]byte(v)), "string"
		}
	case time.Time:
		return v.UTC().Format(time.RFC3339Nano), "time"
	case int64:
		if v > maxExactJSON || v < -maxExactJSON {
			return strconv.FormatInt(v, 10), "integer"
		}
	case uint64:
		return strconv.FormatUint(v, 10), "integer"
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return strconv.FormatFloat(v, 'g', -1, 64), "float"
		}
		if v == math.Trunc(v) {
			return v, "float"
		}
	}
	return value, ""
}

// headersOfJSON is the inverse of headersToJSON. Numbers are json.Numbers.
func headersOfJSON(values map[string]any, types map[string]string) (map[string]any, error) {
	for _, name := range slices.Sorted(maps.Keys(types)) {
		if _, ok := values[name]; !ok {
			return nil, invalid("header_types", "has %.255q, which is not in headers", name)
		}
	}
	if len(values) == 0 {
		return nil, nil
	}
	all := make(map[string]any, len(values))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		var err error
		all[name], err = headerOfJSON(name, values[name], types[name])
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func headerOfJSON(name string, value any, kind string) (v any, err error) {
	var text string
	switch given := value.(type) {
	case string:
		text = given
	case json.Number:
		text = given.String()
		if kind == "" && strings.ContainsAny(text, ".eE") {
			kind = "float"
		} else if kind == "" {
			kind = "integer"
		} else if kind == "bytes" || kind == "string" {
			return nil, invalid("headers", "header %.255q is a number, but its type %s wants a string in Base64", name, kind)
		}
	default: // true, false or null
		text = "?" // fits no type
	}
	switch kind {
	case "":
		return value, nil
	case "bytes", "string":
		var b []byte
		b, err = base64.StdEncoding.DecodeString(text)
		if kind == "string" {
			v = string(b)
		} else {
			v = b
		}
	case "time":
		v, err = parseTime(text)
	case "float":
		v, err = parseExactFloat(text)
	case "integer":
		v, err = strconv.ParseInt(text, 10, 64)
		if err != nil {
			v, err = strconv.ParseUint(text, 10, 64)
		}
	default:
		return nil, invalid("header_types", "header %.255q has the type %.40q, want bytes, string, time, float or integer", name, kind)
	}
	if err != nil {
		return nil, invalid("headers", "header %.255q does not fit the type %s: %.200v", name, kind, err)
	}
	return v, nil
}
