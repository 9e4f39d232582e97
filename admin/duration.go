package admin

import (
	"time"

	"github.com/boursemq/bourse/admin/internal/apijson"
)

// ParseDuration parses a duration as the API, the web UI and the CLI accept it. The syntax is that of time.ParseDuration, plus the units
// d (24 hours), w (7 days), min and sec, the words from second to weeks, and optional spaces: "1d12h", "3 h 20 min", "2 days". A fraction
// of a nanosecond is rounded away from zero, so that only zero means zero. The error says what is expected, and does not repeat text.
func ParseDuration(text string) (time.Duration, error) { return apijson.ParseDuration(text) }
