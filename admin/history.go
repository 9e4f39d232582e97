package admin

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/boursemq/bourse"
)

const (
	historyStep   = 5 * time.Second
	historyPoints = 60
	// Requests share a snapshot of more than historyFewQueues for historyShared. So the cost of watching a large broker does not grow
	// with the number of those who watch.
	historyFewQueues = 100
	historyShared    = time.Second
)

// history reads the figures of a broker, and keeps those of the last minutes.
type history struct {
	b       *bourse.Broker // fixed, as is clock
	clock   bourse.Clock
	changes atomic.Uint64 // requests that may have changed something

	reading sync.Mutex // held while a snapshot is made, so that the others wait for that one; guards latest
	latest  *snapshot

	mu     sync.Mutex  // guards below; a leaf
	taken  int         // samples, after the one at the start
	at     time.Time   // of the last
	times  []time.Time // of the last historyPoints
	broker historySeries
	queues map[string]*historySeries
}

// historyFlows are totals of messages: published, delivered, acked, failed, dead.
type historyFlows [5]uint64

// historySeries is the history of one queue, or of all. It has no point for a sample in which nothing moved, so an idle queue takes
// next to no memory.
type historySeries struct {
	totals historyFlows // at the last sample
	seen   int          // the last sample that had this queue
	points []historyPoint
}

type historyPoint struct {
	sample         int32
	rates          [5]float32 // as historyFlows, a second
	ready, unacked uint32
}

func startHistory(b *bourse.Broker) *history {
	h := &history{b: b, clock: b.Clock(), queues: map[string]*historySeries{}, taken: -1}
	h.sample()
	sampleLater(h.clock, weak.Make(h))
	return h
}

// sampleLater goes on until the broker is closed or nothing else refers to the history.
func sampleLater(clock bourse.Clock, of weak.Pointer[history]) {
	clock.AfterFunc(historyStep, func() {
		if h := of.Value(); h != nil && !isClosed(h.b) {
			h.sample()
			sampleLater(clock, of)
		}
	})
}

// outdate makes the next request see what was changed.
func (h *history) outdate() { h.changes.Add(1) }

// current returns a snapshot that is recent enough for a request.
func (h *history) current() (*snapshot, error) { return h.read(historyShared) }

// read returns a snapshot that is younger than age. It fails if the broker is in another process and does not answer.
func (h *history) read(age time.Duration) (*snapshot, error) {
	h.reading.Lock()
	defer h.reading.Unlock()
	now, changes := h.clock.Now(), h.changes.Load()
	if s := h.latest; s == nil || len(s.stats.Queues) <= historyFewQueues || s.changes != changes || now.Sub(s.at).Abs() >= age {
		stats, err := readStats(h.b)
		if err != nil {
			return nil, err
		}
		h.latest = &snapshot{b: h.b, at: now, changes: changes, stats: stats}
	}
	return h.latest, nil
}

func (h *history) sample() {
	s, err := h.read(0)
	if err != nil {
		return // the next sample covers the gap
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	elapsed := s.at.Sub(h.at)
	if elapsed < historyStep/2 { // the clock was set back
		elapsed = historyStep
	}
	if h.taken, h.at = h.taken+1, s.at; h.taken > 0 {
		h.times = append(h.times[max(0, len(h.times)+1-historyPoints):], s.at)
	}
	var all historyFlows
	ready, unacked := 0, 0
	for i := range s.stats.Queues {
		q := &s.stats.Queues[i]
		series := h.queues[q.Name]
		if series == nil {
			series = &historySeries{}
			h.queues[q.Name] = series
		}
		moved := series.advance(historyFlows{q.Enqueued, q.Delivered, q.Acked, q.Failed, q.Dead})
		series.add(h.taken, moved, elapsed, q.Ready, q.Unacked)
		for k := range all {
			all[k] += moved[k]
		}
		ready, unacked = ready+q.Ready, unacked+q.Unacked
	}
	all[0] = h.broker.advance(historyFlows{s.stats.Published})[0] // a publish counts once, however many queues get it
	h.broker.add(h.taken, all, elapsed, ready, unacked)
	for name, series := range h.queues {
		if series.seen != h.taken {
			delete(h.queues, name)
		}
	}
}

// advance returns by how much the totals have grown. Lower totals are those of a new queue of the same name.
func (s *historySeries) advance(totals historyFlows) (moved historyFlows) {
	for k := range totals {
		if totals[k] < s.totals[k] {
			s.totals = historyFlows{}
		}
	}
	for k := range totals {
		moved[k] = totals[k] - s.totals[k]
	}
	s.totals = totals
	return moved
}

func (s *historySeries) add(sample int, moved historyFlows, elapsed time.Duration, ready, unacked int) {
	p, last := historyPoint{sample: int32(sample), ready: uint32(ready), unacked: uint32(unacked)}, historyPoint{}
	if s.seen = sample; sample > 0 { // the first sample only tells where the totals stand
		for k, n := range moved {
			p.rates[k] = float32(float64(n) / elapsed.Seconds())
		}
	}
	if len(s.points) > 0 {
		last = s.points[len(s.points)-1]
	}
	if p.rates == [5]float32{} && p.ready == last.ready && p.unacked == last.unacked {
		return
	}
	if len(s.points) == historyPoints { // then the oldest is out of sight, and the next one too or first in it
		s.points = slices.Delete(s.points, 0, 1)
	}
	s.points = append(s.points, p)
}

// ratesJSON are messages a second.
type ratesJSON struct {
	Published float64 `json:"published"`
	Delivered float64 `json:"delivered"`
	Acked     float64 `json:"acked"`
	Failed    float64 `json:"failed"`
	Dead      float64 `json:"dead"`
}

func (p historyPoint) ratesJSON() ratesJSON {
	r := func(k int) float64 { return math.Round(float64(p.rates[k])*100) / 100 }
	return ratesJSON{r(0), r(1), r(2), r(3), r(4)}
}

// seriesLocked returns the history of a queue, or of the broker for "". It is empty for a queue that was not sampled yet.
func (h *history) seriesLocked(queue string) []historyPoint {
	if queue == "" {
		return h.broker.points
	}
	if s := h.queues[queue]; s != nil {
		return s.points
	}
	return nil
}

// rates returns those of the last sample.
func (h *history) rates(queue string) ratesJSON {
	h.mu.Lock()
	defer h.mu.Unlock()
	if points := h.seriesLocked(queue); len(points) > 0 && int(points[len(points)-1].sample) == h.taken {
		return points[len(points)-1].ratesJSON()
	}
	return ratesJSON{}
}

// historyJSON has arrays of one length, oldest first.
type historyJSON struct {
	Times     []timeJSON `json:"times"`
	Published []float64  `json:"published"`
	Delivered []float64  `json:"delivered"`
	Acked     []float64  `json:"acked"`
	Failed    []float64  `json:"failed"`
	Dead      []float64  `json:"dead"`
	Ready     []float64  `json:"ready"`
	Unacked   []float64  `json:"unacked"`
}

func (h *history) toJSON(queue string) historyJSON {
	h.mu.Lock()
	defer h.mu.Unlock()
	column := func() []float64 { return make([]float64, len(h.times)) }
	j := historyJSON{make([]timeJSON, len(h.times)), column(), column(), column(), column(), column(), column(), column()}
	var p historyPoint
	points := h.seriesLocked(queue)
	for i, at := range h.times {
		sample := h.taken - len(h.times) + 1 + i
		for len(points) > 0 && int(points[0].sample) <= sample {
			p, points = points[0], points[1:]
		}
		j.Times[i], j.Ready[i], j.Unacked[i] = timeJSON(at), float64(p.ready), float64(p.unacked)
		if r := p.ratesJSON(); int(p.sample) == sample {
			j.Published[i], j.Delivered[i], j.Acked[i], j.Failed[i], j.Dead[i] = r.Published, r.Delivered, r.Acked, r.Failed, r.Dead
		}
	}
	return j
}
