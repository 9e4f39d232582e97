package prometheus

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/availability"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/server/httplimit"
)

// OtherQueues is the value of the label "queue" for all queues without their own series.
const OtherQueues = "bourse.other"

// Options is admin.MetricsOptions, validated and with its defaults filled in.
type Options struct {
	MaxQueues int
	Prefixes  []string
	AMQP      AMQPServer // may be nil
}

// AMQPServer lists AMQP connections, oldest first.
type AMQPServer interface {
	Connections() []amqp.Connection
}

// NewHandler returns the handler that admin.Metrics documents.
func NewHandler(b *bourse.Broker, opts Options) http.Handler {
	return &handler{b: b, maxQueues: opts.MaxQueues, prefixes: slices.Clone(opts.Prefixes), amqp: opts.AMQP}
}

type handler struct {
	b         *bourse.Broker // fixed, like the other fields of this group
	maxQueues int
	prefixes  []string
	amqp      AMQPServer

	outboxes outboxReader

	mu         sync.Mutex // guards the fields below; not held while a response is sent
	own        map[string]*queueSeries
	aggregated []string   // the queues that had no series of their own in the last scrape, sorted by name
	attributed counterRow // the sum of the counters of all per-queue series, past and present
	other      queueSeries
	showOther  bool // once the series OtherQueues has appeared, it stays
	received   uint64
	size       int // the length of the last response
}

// queueSeries holds the series that share one value of the label "queue".
type queueSeries struct {
	label  string
	state  queueState // in this scrape
	counts counterRow // the exported counters

	id            uint64     // the ID of the queue, or 0 if it has not been read yet
	last          counterRow // the queue's own counters at the last scrape
	wasAggregated bool       // the queue was part of OtherQueues, and its counts until now stay there
}

// queueState holds the gauges of one queue, or of several together.
type queueState struct {
	ready, unacked, delayed, suspended, dying, bytes, consumers, oldest, waiting, paused, deadLetters, full float64

	retrying, lag float64
	groups        groupState
}

func (s *queueState) add(q *bourse.QueueStats, dead bool) {
	s.ready += float64(q.Ready)
	s.unacked += float64(q.Unacked)
	s.delayed += float64(q.Delayed)
	s.suspended += float64(q.Suspended)
	s.retrying += float64(q.Retrying)
	s.dying += float64(q.Dying)
	s.bytes += float64(q.Bytes)
	s.consumers += float64(q.Consumers)
	s.waiting += float64(q.Waiting)
	s.paused += boolValue(q.Paused)
	s.groups.add(q)
	if dead {
		s.deadLetters += float64(q.Ready + q.Delayed)
	}
	s.lag = max(s.lag, q.Lag.Seconds())
	s.oldest = max(s.oldest, q.Oldest.Seconds())
	for _, level := range q.Levels { // The next message need not be the oldest.
		s.oldest = max(s.oldest, level.Oldest.Seconds())
	}
	if q.MaxMessages > 0 {
		s.full = max(s.full, float64(q.Length)/float64(q.MaxMessages))
	}
	if q.MaxBytes > 0 {
		s.full = max(s.full, float64(q.LengthBytes)/float64(q.MaxBytes))
	}
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "bourse: metrics are read with GET", http.StatusMethodNotAllowed)
		return
	}
	if availability.IsClosed(h.b) {
		http.Error(w, bourse.ErrClosed.Error(), http.StatusServiceUnavailable)
		return
	}
	if err := httplimit.Reserve(r.Context(), 1); err != nil {
		http.Error(w, "bourse: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	outboxes := h.outboxes.read(h.b) // before scrape takes its lock, since it waits for databases
	from, _ := availability.NewReader(r.Context(), h.b)
	defer from.Close()
	text, err := h.scrape(from, outboxes)
	if err != nil { // The text of err contains addresses, so it is not sent.
		http.Error(w, "bourse: the broker is unreachable", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	if r.Method == http.MethodGet {
		_, _ = w.Write(text) // An error means that the client is gone.
	}
}

func (h *handler) scrape(from *availability.Reader, outboxes []backend.OutboxStats) ([]byte, error) {
	var connections []amqp.Connection
	if h.amqp != nil {
		connections = h.amqp.Connections() // It may be user code, which must not run under the lock.
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	stats, sources := from.Stats(), from.DeadLetterQueues()
	if err := from.Err(); err != nil {
		return nil, err
	}
	h.assignSeries(stats.Queues)
	names, queues := h.collectGauges(stats.Queues, sources)
	activity := from.Activity(names...)
	if err := from.Err(); err != nil { // Zeros would look like a counter reset.
		return nil, err
	}
	total := counterRowOf(&activity.Total)
	h.collectCounters(activity.Queues, total)
	if h.showOther {
		queues = append(queues, &h.other)
	}
	// Both sums are lower bounds of the publishes received: the first lacks unconfirmed publishes, and the second lacks failed ones.
	h.received = max(h.received, activity.Confirmed+activity.Failed, stats.Published+uint64(stats.Pending))

	t := textWriter{buf: make([]byte, 0, h.size+h.size/16)}
	t.broker(&stats, &activity, total, h.received, len(h.aggregated))
	t.queues(queues)
	t.groups(queues)
	t.jobProblems(stats.JobProblems, h.own)
	t.kinds(activity.Kinds)
	t.schedules(stats.Schedules)
	t.flows(&stats)
	t.outboxes(outboxes)
	t.clients(stats.Clients)
	if h.amqp != nil {
		t.amqp(connections)
	}
	t.cluster(&stats.Cluster)
	h.size = len(t.buf)
	return t.buf, nil
}

// assignSeries drops the series of deleted queues, and gives the free slots to other queues. all is sorted by name.
func (h *handler) assignSeries(all []bourse.QueueStats) {
	own := make(map[string]*queueSeries, len(h.own))
	var candidates []*bourse.QueueStats
	free := h.maxQueues
	for i := range all {
		q := &all[i]
		switch had := h.own[q.Name]; {
		case q.Name == bourse.ParkingQueue:
			own[q.Name] = cmp.Or(had, &queueSeries{label: formatLabel("queue", q.Name)})
		case had != nil:
			own[q.Name] = had
			free--
		case len(h.prefixes) == 0 || slices.ContainsFunc(h.prefixes, func(p string) bool { return strings.HasPrefix(q.Name, p) }):
			candidates = append(candidates, q)
		}
	}
	if free > 0 {
		slices.SortStableFunc(candidates, func(a, b *bourse.QueueStats) int { return cmp.Compare(b.Enqueued, a.Enqueued) })
	}
	for _, q := range candidates[:min(free, len(candidates))] {
		_, late := slices.BinarySearch(h.aggregated, q.Name)
		own[q.Name] = &queueSeries{label: formatLabel("queue", q.Name), wasAggregated: late}
	}
	h.own = own
}

// collectGauges adds the gauges of each queue to its series, and returns the queues that have their own series.
func (h *handler) collectGauges(all []bourse.QueueStats, dead map[string][]string) (names []string, queues []*queueSeries) {
	h.other.label = formatLabel("queue", OtherQueues)
	h.aggregated = h.aggregated[:0]
	h.other.state = queueState{}
	for i := range all {
		q := &all[i]
		to := h.own[q.Name]
		if to == nil {
			to = &h.other
			h.aggregated = append(h.aggregated, q.Name)
			h.showOther = true
		} else {
			names = append(names, q.Name)
			queues = append(queues, to)
			to.state = queueState{}
		}
		// Dead letters are counted as in the web UI.
		to.state.add(q, q.Name == bourse.ParkingQueue || len(dead[q.Name]) > 0 && q.Consumers == 0)
	}
	return names, queues
}

// collectCounters adds the increase since the last scrape to the counters of each queue. OtherQueues gets the part of the total that no
// series has counted. That includes what a queue did between its last scrape and its deletion.
func (h *handler) collectCounters(own []bourse.QueueActivity, total counterRow) {
	for i := range own {
		q, now := h.own[own[i].Name], counterRowOf(&own[i])
		if q.id != own[i].ID { // The queue is new, or was deleted and declared again.
			q.id = own[i].ID
			q.last = counterRow{}
			if q.wasAggregated {
				q.last = now
				q.wasAggregated = false
			}
		}
		for k := range now {
			more := max(0, now[k]-q.last[k])
			q.counts[k] += more
			h.attributed[k] += more
		}
		q.last = now
	}
	was := h.other.counts
	for k := range total {
		h.other.counts[k] = max(was[k], total[k]-h.attributed[k])
	}
	for _, first := range []int{colWaited, colHandled} { // Otherwise rounding errors would add up in an empty histogram.
		if h.other.counts[first+histogramCount] == was[first+histogramCount] {
			h.other.counts[first+histogramSum] = was[first+histogramSum]
		}
	}
	h.showOther = h.showOther || h.other.counts != was
}
