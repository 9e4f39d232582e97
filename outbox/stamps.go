package outbox

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// A relay that has lost the broker's answer publishes its rows again, and so does its successor. So each row carries a model.Stamp, as the
// publishes of a remote client do, and a queue stores each stamp once. The stamp comes from the column id, since seq is used again.
//
// A queue remembers consecutive stamps as one range. So the last 8 bytes of an id are a counter, which starts at random. Of these the last
// two are the number of the stamp, and all before them name its sender. An id that is all random is a sender by itself.

// counterLife is how long a Box keeps its counters. That bounds their number, and clones of a suspended machine draw their own.
const counterLife = time.Hour

// counters has a counter for each destination, since the rows for other queues would be gaps in a range.
type counters struct {
	mu    sync.Mutex // guards the fields below; leaf lock
	last  map[string]uint64
	began time.Time
}

// nextID returns the column id for the next row to a destination, without its origin.
func (c *counters) nextID(destination string, now time.Time) []byte {
	now = now.Round(0) // the monotonic clock stands still during a suspension
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == nil || now.Sub(c.began).Abs() >= counterLife {
		c.last = map[string]uint64{}
		c.began = now
	}
	n, counting := c.last[destination]
	if !counting {
		n = binary.BigEndian.Uint64(newRowID())
	}
	c.last[destination] = n + 1
	return binary.BigEndian.AppendUint64(make([]byte, 8, 16), n+1)
}

// stampOf returns the stamp of the row with an id. Relays of all releases must agree on it, so the formula never changes.
func stampOf(id []byte) model.Stamp {
	var full [16]byte // an operator may have written a shorter one
	copy(full[:], id)
	return model.RowStamp(binary.BigEndian.Uint64(digest(string(full[:14]))), binary.BigEndian.Uint16(full[14:]))
}

// stamp gives the jobs their stamps. Their notes are known.
func (a *attempt) stamp(ctx context.Context) {
	unstamped := slices.ContainsFunc(a.jobs, func(j *job) bool { return len(j.notes) > 0 }) && !a.relay.mayStampUnique(ctx)
	for _, j := range a.jobs {
		id := j.id
		if unstamped && len(j.notes) > 0 {
			id = newRowID()
		}
		j.stamp = stampOf(id)
	}
}

// mayStampUnique reports whether a queue for unique jobs tries a row anew that it has dropped. During the upgrade of a cluster it would
// remember the stamp, while the row's marker says that another try will follow; see unique.go.
func (r *relay) mayStampUnique(ctx context.Context) bool {
	if !r.stampsUnique.Load() {
		ctx, cancel := context.WithTimeout(ctx, publishTimeout)
		defer cancel()
		if r.parts.Backend.NeedSafeDefaults(ctx) == nil {
			r.stampsUnique.Store(true)
		}
	}
	return r.stampsUnique.Load()
}
