package admin

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/admin/internal/availability"
)

const (
	historyStep = 5 * time.Second
	// If the broker has more than snapshotFewQueues queues, requests share a snapshot for up to snapshotMaxAge. The cost of monitoring a
	// large broker then does not grow with the number of viewers.
	snapshotFewQueues = 100
	snapshotMaxAge    = time.Second
)

// history caches the statistics of a broker, and keeps a day of samples for the charts.
type history struct {
	b       *bourse.Broker // fixed, as is clock
	clock   bourse.Clock
	changes atomic.Uint64 // counts the requests that may have modified the broker

	reading sync.Mutex // guards latest; held while a snapshot is made, so that other requests wait and share it
	latest  *snapshot

	mu      sync.Mutex // guards the fields below; leaf lock
	samples int        // the number of samples after the initial one
	at      time.Time  // the time of the last sample
	axes    [len(chartRanges)]chartAxis
	broker  historySeries
	waiting historySeries // has only the ready messages of the broker that are no dead letters
	queues  map[string]*historySeries
}

// historySeries is the history of one queue, or of the whole broker.
type historySeries struct {
	totals chartCounts // at the last sample
	stale  bool        // the last sample had no current figures
	seen   int         // the last sample that had this queue
	lines  [len(chartRanges)]chartLine
}

func startHistory(b *bourse.Broker) *history {
	h := &history{b: b, clock: b.Clock(), queues: map[string]*historySeries{}, samples: -1}
	h.sample()
	sampleLater(h.clock, weak.Make(h))
	return h
}

// sampleLater takes a sample every historyStep, until the broker is closed or the history is garbage collected.
func sampleLater(clock bourse.Clock, of weak.Pointer[history]) {
	clock.AfterFunc(historyStep, func() {
		if h := of.Value(); h != nil && !availability.IsClosed(h.b) {
			h.sample()
			sampleLater(clock, of)
		}
	})
}

// invalidate makes the next request read a new snapshot.
func (h *history) invalidate() { h.changes.Add(1) }

// current returns a snapshot that is recent enough for a request.
func (h *history) current(from *availability.Reader) (*snapshot, error) {
	return h.read(from, snapshotMaxAge)
}

// read returns a snapshot that is younger than age. It fails if the broker is in another process and does not respond.
func (h *history) read(from *availability.Reader, age time.Duration) (*snapshot, error) {
	h.reading.Lock()
	defer h.reading.Unlock()
	now, changes := h.clock.Now(), h.changes.Load()
	if s := h.latest; s == nil || len(s.stats.Queues) <= snapshotFewQueues || s.changes != changes || now.Sub(s.at).Abs() >= age {
		stats := from.Stats()
		if err := from.Err(); err != nil {
			return nil, err
		}
		h.latest = &snapshot{b: h.b, at: now, changes: changes, stats: stats}
	}
	return h.latest, nil
}

func (h *history) sample() {
	from, _ := availability.NewReader(context.Background(), h.b)
	defer from.Close()
	sources := from.DeadLetterQueues()
	if s, err := h.read(from, 0); err == nil { // After an error, the next sample covers the gap.
		h.record(s, sources)
	}
}

// record adds a sample. sources is the result of Broker.DeadLetterQueuesContext.
func (h *history) record(s *snapshot, sources map[string][]string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	elapsed := s.at.Sub(h.at)
	if elapsed < historyStep/2 { // The clock was set back.
		elapsed = historyStep
	}
	h.samples++
	h.at = s.at
	if h.samples > 0 {
		for k := range h.axes {
			h.axes[k].advance(chartRanges[k], s.at, elapsed)
		}
	}
	var all chartCounts
	clustered := s.stats.Cluster.Node != 0
	ready, waiting, unacked := 0, 0, 0
	for i := range s.stats.Queues {
		q := &s.stats.Queues[i]
		series := h.queues[q.Name]
		isNew := series == nil
		if isNew {
			series = &historySeries{}
			h.queues[q.Name] = series
		}
		moved, restarted := series.advance(chartCounts{q.Enqueued, q.Delivered, q.Acked, q.Failed, q.Dead})
		// Stale totals may be zero, so a jump to or from them is not traffic. In a cluster a queue that only seems new may have a long
		// past: this node has just learned of it, or now reads it from a replica that lags.
		if q.Stale || series.stale || clustered && (isNew || restarted) {
			moved = chartCounts{}
		}
		series.stale = q.Stale
		h.recordLocked(series, moved, q.Ready, q.Unacked)
		if q.Name == bourse.ParkingQueue {
			moved[0] = 0 // Dead letters are no publishes.
		}
		for k := range all {
			all[k] += moved[k]
		}
		ready += q.Ready
		if _, takesDead := sources[q.Name]; !takesDead || diagnoseQueue(q, sources, nil).deadLetters == 0 {
			waiting += q.Ready
		}
		unacked += q.Unacked
	}
	if !clustered { // A node knows only its own publishes, so a cluster shows the arrivals in all queues.
		published, _ := h.broker.advance(chartCounts{s.stats.Published})
		all[0] = published[0] // A publish counts once, however many queues get it.
	}
	h.recordLocked(&h.broker, all, ready, unacked)
	h.recordLocked(&h.waiting, chartCounts{}, waiting, 0)
	for name, series := range h.queues {
		if series.seen != h.samples {
			delete(h.queues, name)
		}
	}
}

// advance returns by how much the totals have grown. If they have decreased, it counts from zero, as for a new queue of the same name.
func (s *historySeries) advance(totals chartCounts) (moved chartCounts, restarted bool) {
	for k := range totals {
		if totals[k] < s.totals[k] {
			s.totals = chartCounts{}
			restarted = true
		}
	}
	for k := range totals {
		moved[k] = totals[k] - s.totals[k]
	}
	s.totals = totals
	return moved, restarted
}

func (h *history) recordLocked(s *historySeries, moved chartCounts, ready, unacked int) {
	s.seen = h.samples
	if h.samples == 0 { // The first sample only sets the baseline of the totals.
		return
	}
	for k := range s.lines {
		s.lines[k].add(chartRanges[k], &h.axes[k], moved, ready, unacked)
	}
}

// ratesJSON holds rates in messages per second.
type ratesJSON struct {
	Published float64 `json:"published"`
	Delivered float64 `json:"delivered"`
	Acked     float64 `json:"acked"`
	Failed    float64 `json:"failed"`
	Dead      float64 `json:"dead"`
}

func (p chartPoint) ratesJSON() ratesJSON {
	r := func(k int) float64 { return math.Round(float64(p.rates[k])*1e4) / 1e4 } // one message in 15 minutes is 0.0011
	return ratesJSON{r(0), r(1), r(2), r(3), r(4)}
}

// lineLocked returns the history of a queue, or of the broker for "", in one of chartRanges. It is empty for a queue that was not
// sampled yet.
func (h *history) lineLocked(queue string, k int) *chartLine {
	if queue == "" {
		return &h.broker.lines[k]
	}
	if s := h.queues[queue]; s != nil {
		return &s.lines[k]
	}
	return &chartLine{}
}

// rates returns the rates of the last sample.
func (h *history) rates(queue string) ratesJSON {
	h.mu.Lock()
	defer h.mu.Unlock()
	if points := h.lineLocked(queue, 0).points; len(points) > 0 && int(points[len(points)-1].step) == h.axes[0].ended {
		return points[len(points)-1].ratesJSON()
	}
	return ratesJSON{}
}

// historyJSON has arrays of equal length, with the oldest point first.
type historyJSON struct {
	Range     string         `json:"range"`
	Step      apijson.Millis `json:"step_ms"`
	Times     []apijson.Time `json:"times"`
	Published []float64      `json:"published"`
	Delivered []float64      `json:"delivered"`
	Acked     []float64      `json:"acked"`
	Failed    []float64      `json:"failed"`
	Dead      []float64      `json:"dead"`
	Ready     []float64      `json:"ready"`
	Unacked   []float64      `json:"unacked"`
	Waiting   []float64      `json:"waiting,omitzero"` // only of the broker
}

// chartRange reads the parameter range, as an index of chartRanges. An error goes to r.paramErr.
func (r *request) chartRange() int {
	var names []string
	for _, c := range chartRanges {
		names = append(names, c.name)
	}
	return slices.Index(names, r.choice("range", names...))
}

func (h *history) toJSON(queue string, k int) historyJSON {
	h.mu.Lock()
	defer h.mu.Unlock()
	none := []float64{}
	j := historyJSON{
		Range: chartRanges[k].name, Step: apijson.Millis(chartRanges[k].step), Times: []apijson.Time{},
		Published: none, Delivered: none, Acked: none, Failed: none, Dead: none, Ready: none, Unacked: none,
	}
	if queue == "" {
		j.Waiting = none
		for _, p := range h.waiting.lines[k].all(&h.axes[k], h.at) {
			j.Waiting = append(j.Waiting, float64(p.ready))
		}
	}
	for at, p := range h.lineLocked(queue, k).all(&h.axes[k], h.at) {
		r := p.ratesJSON()
		j.Times = append(j.Times, apijson.Time(at))
		j.Ready = append(j.Ready, float64(p.ready))
		j.Unacked = append(j.Unacked, float64(p.unacked))
		j.Published = append(j.Published, r.Published)
		j.Delivered = append(j.Delivered, r.Delivered)
		j.Acked = append(j.Acked, r.Acked)
		j.Failed = append(j.Failed, r.Failed)
		j.Dead = append(j.Dead, r.Dead)
	}
	return j
}
