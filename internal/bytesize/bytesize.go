// Package bytesize reads the sizes that people write in options and environment variables.
package bytesize

import (
	"math"
	"strconv"
	"strings"
)

var units = map[string]float64{
	"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9,
	"k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30,
}

// Parse reads a size such as 200, 4KiB or 1.5GB. It fails unless that is a whole number of bytes, and not negative.
func Parse(text string) (bytes int64, ok bool) {
	digits := strings.TrimRight(text, "kKmMgGiIbB ")
	unit := units[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	n, err := strconv.ParseFloat(digits, 64)
	n *= unit
	if err == nil && unit > 0 && n >= 0 && n <= 1<<53 && n == math.Trunc(n) {
		return int64(n), true
	}
	return 0, false
}
