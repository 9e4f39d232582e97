package prometheus

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

const (
	// outboxTimeout is how long a scrape waits for the databases. The other metrics must arrive even if they do not answer.
	outboxTimeout = 2 * time.Second
	// outboxMaxAge is how long their answers are reused. Anybody may scrape, and must not be able to put load on a database.
	outboxMaxAge = time.Second
)

// outboxReader reads the statistics of the outboxes of a broker.
type outboxReader struct {
	mu      sync.Mutex // guards the fields below; leaf lock
	current *outboxReading
}

type outboxReading struct {
	done  chan struct{} // closed when the other fields are set
	ended time.Time
	stats []backend.OutboxStats // sorted by table
}

// read returns an entry for each name of a table. Concurrent scrapes share one reading.
func (o *outboxReader) read(b *bourse.Broker) []backend.OutboxStats {
	parts := backend.PartsOf(b)
	boxes := parts.Outboxes.All()
	if len(boxes) == 0 {
		return nil
	}
	now := parts.Clock.Time()
	o.mu.Lock()
	r := o.current
	stale := r == nil || !r.ended.IsZero() && now.Sub(r.ended) >= outboxMaxAge
	if stale {
		r = &outboxReading{done: make(chan struct{})}
		o.current = r
	}
	o.mu.Unlock()
	if stale {
		r.stats = readOutboxes(boxes)
		now = parts.Clock.Time()
		o.mu.Lock()
		r.ended = now
		o.mu.Unlock()
		close(r.done)
	}
	<-r.done
	return r.stats
}

// readOutboxes queries the outboxes. Those whose tables have the same name share their series, which get the worst values.
func readOutboxes(boxes []backend.Outbox) []backend.OutboxStats {
	ctx, cancel := context.WithTimeout(context.Background(), outboxTimeout)
	defer cancel()
	each, found := make([]backend.OutboxStats, len(boxes)), make([]bool, len(boxes))
	var reading sync.WaitGroup
	for i, box := range boxes {
		reading.Go(func() { each[i], found[i] = box.Read(ctx) }) // ends with ctx
	}
	reading.Wait()
	byTable := map[string]backend.OutboxStats{}
	for i, s := range each {
		if !found[i] {
			continue
		}
		if other, ok := byTable[s.Table]; ok {
			s.Up = s.Up && other.Up
			s.Active = s.Active || other.Active
			s.Rows = max(s.Rows, other.Rows)
			s.Held = max(s.Held, other.Held)
			s.Oldest = max(s.Oldest, other.Oldest)
		}
		byTable[s.Table] = s
	}
	var all []backend.OutboxStats
	for _, table := range slices.Sorted(maps.Keys(byTable)) {
		all = append(all, byTable[table])
	}
	return all
}

// outboxes writes the metrics of package outbox. A database that has not answered has no numbers, since zeros would end an alert.
func (t *textWriter) outboxes(all []backend.OutboxStats) {
	gauge := func(name, help string, of []backend.OutboxStats, value func(s backend.OutboxStats) float64) {
		if len(of) > 0 {
			t.family(name, "gauge", help)
		}
		for _, s := range of {
			t.sample("", value(s), formatLabel("table", s.Table))
		}
	}
	type stats = backend.OutboxStats
	up := slices.DeleteFunc(slices.Clone(all), func(s stats) bool { return !s.Up })
	gauge("outbox_up", "1 if the outbox table could be read.", all, func(s stats) float64 { return boolValue(s.Up) })
	gauge("outbox_relay_active", "1 if this instance relays the outbox.", all, func(s stats) float64 { return boolValue(s.Active) })
	gauge("outbox_rows", "Committed jobs that are not relayed yet.", up, func(s stats) float64 { return float64(s.Rows) })
	gauge("outbox_held_rows", "Rows that wait because of a refusal.", up, func(s stats) float64 { return float64(s.Held) })
	gauge("outbox_oldest_age_seconds", "Time since the insert of the oldest row.", up, func(s stats) float64 { return s.Oldest.Seconds() })
}
