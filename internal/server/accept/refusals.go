package accept

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

const (
	refusalBurst    = 10          // records that may be logged in a burst
	refusalInterval = time.Second // the interval between records after a burst
	maxValueBytes   = 256
)

// Refusals logs refused connections. Anybody can cause such a record and choose parts of its text, so their rate and size are limited. It
// is safe for concurrent use.
type Refusals struct {
	log   *slog.Logger // fixed, like clock
	clock *clock.Keeper

	mu      sync.Mutex    // guards the fields below; leaf lock
	due     time.Duration // when the whole burst is available again, by the monotonic clock
	omitted int           // records since the last one that was logged
}

// NewRefusals returns a Refusals that writes to log.
func NewRefusals(log *slog.Logger) *Refusals {
	return &Refusals{log: log, clock: clock.New(nil, nil)}
}

// Warn is like slog.Logger.Warn, but rate-limited. It clips the arguments that are strings or errors. The first record after a gap has the
// attribute "omitted", with the number of records that were dropped.
func (r *Refusals) Warn(message string, args ...any) {
	omitted, ok := r.admit()
	if !ok {
		return
	}
	clipped := make([]any, 0, len(args)+2)
	for _, arg := range args {
		switch arg.(type) {
		case string, error:
			arg = Clip(fmt.Sprint(arg)) // Sprint survives a panic in the user's Error method.
		}
		clipped = append(clipped, arg)
	}
	if omitted > 0 {
		clipped = append(clipped, "omitted", omitted)
	}
	r.log.Warn(message, clipped...)
}

func (r *Refusals) admit() (omitted int, ok bool) {
	now := time.Duration(r.clock.Own())
	r.mu.Lock()
	defer r.mu.Unlock()
	due := max(r.due, now) + refusalInterval
	if due-now > refusalBurst*refusalInterval {
		r.omitted++
		return 0, false
	}
	omitted = r.omitted
	r.omitted = 0
	r.due = due
	return omitted, true
}

// Clip shortens a text from a peer for the log.
func Clip(text string) string {
	if len(text) <= maxValueBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxValueBytes], "") + "…"
}
