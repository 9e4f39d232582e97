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
	return &metricsHandler{b: b, most: opts.MaxQueues, prefixes: slices.Clone(opts.Prefixes), amqp: opts.AMQP}
}

type metricsHandler struct {
	b        *bourse.Broker // fixed, as is the rest of this group
	most     int
	prefixes []string
	amqp     AMQPServer

	mu       sync.Mutex // guards below; not held while an answer is sent
	own      map[string]*metricQueue
	before   []string     // the queues of the last scrape that had no series of their own, by name
	given    metricValues // the sum of all series of their own that there have been
	other    metricQueue
	crowded  bool // other has been needed, so it stays
	received uint64
	size     int // of the last answer
}

// metricQueue is what has one value of the label queue.
type metricQueue struct {
	label  string
	state  metricState  // in this scrape
	counts metricValues // as they are written

	id   uint64       // of the queue; 0: it has not been read yet
	read metricValues // its figures at the last scrape
	late bool         // it was among the other queues, and what it did until now stays there
}

// metricState is what a queue holds, or several together.
type metricState struct {
	ready, unacked, delayed, dying, bytes, consumers, oldest, waiting, paused, deadLetters, full float64
}

func (s *metricState) add(q *bourse.QueueStats, dead bool) {
	s.ready += float64(q.Ready)
	s.unacked += float64(q.Unacked)
	s.delayed += float64(q.Delayed)
	s.dying += float64(q.Dying)
	s.bytes += float64(q.Bytes)
	s.consumers += float64(q.Consumers)
	s.waiting += float64(q.Waiting)
	s.paused += metricFlag(q.Paused)
	if dead {
		s.deadLetters += float64(q.Ready + q.Delayed)
	}
	s.oldest = max(s.oldest, q.Oldest.Seconds())
	for _, level := range q.Levels { // the next message need not be the oldest
		s.oldest = max(s.oldest, level.Oldest.Seconds())
	}
	if q.MaxMessages > 0 {
		s.full = max(s.full, float64(q.Length)/float64(q.MaxMessages))
	}
	if q.MaxBytes > 0 {
		s.full = max(s.full, float64(q.LengthBytes)/float64(q.MaxBytes))
	}
}

func (h *metricsHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "bourse: metrics are read with GET", http.StatusMethodNotAllowed)
		return
	}
	if availability.IsClosed(h.b) {
		http.Error(w, bourse.ErrClosed.Error(), http.StatusServiceUnavailable)
		return
	}
	text, err := h.scrape()
	if err != nil { // whose text has addresses
		http.Error(w, "bourse: the broker is unreachable", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	if r.Method == http.MethodGet {
		_, _ = w.Write(text) // an error means that the client has gone
	}
}

func (h *metricsHandler) scrape() ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	stats, err := availability.Stats(h.b)
	if err != nil {
		return nil, err
	}
	h.choose(stats.Queues)
	names, queues := h.divide(stats.Queues, h.b.DeadLetterQueues())
	activity := h.b.Activity(names...)
	if len(activity.Queues) == 0 && len(names) > 0 && availability.IsRemote(h.b) { // zeros would look like a reset of all counters
		return nil, availability.NoResponse(h.b)
	}
	total := metricValuesOf(&activity.Total)
	h.count(activity.Queues, total)
	if h.crowded {
		queues = append(queues, &h.other)
	}
	// Each sum is at most what has been received: the first lacks unconfirmed publishes, the second those that failed.
	h.received = max(h.received, activity.Confirmed+activity.Failed, stats.Published+uint64(stats.Pending))

	t := metricText{buf: make([]byte, 0, h.size+h.size/16)}
	t.broker(&stats, &activity, total, h.received, len(h.before))
	t.queues(queues)
	t.kinds(activity.Kinds)
	t.schedules(stats.Schedules)
	t.clients(stats.Clients)
	if h.amqp != nil {
		t.amqp(h.amqp.Connections())
	}
	t.cluster(&stats.Cluster)
	h.size = len(t.buf)
	return t.buf, nil
}

// choose takes the series from queues that are gone, and fills the free places. all is sorted by name.
func (h *metricsHandler) choose(all []bourse.QueueStats) {
	own := make(map[string]*metricQueue, len(h.own))
	var wanting []*bourse.QueueStats
	free := h.most
	for i := range all {
		q := &all[i]
		switch had := h.own[q.Name]; {
		case q.Name == bourse.ParkingQueue:
			own[q.Name] = cmp.Or(had, &metricQueue{label: metricLabel("queue", q.Name)})
		case had != nil:
			own[q.Name] = had
			free--
		case len(h.prefixes) == 0 || slices.ContainsFunc(h.prefixes, func(p string) bool { return strings.HasPrefix(q.Name, p) }):
			wanting = append(wanting, q)
		}
	}
	if free > 0 {
		slices.SortStableFunc(wanting, func(a, b *bourse.QueueStats) int { return cmp.Compare(b.Enqueued, a.Enqueued) })
	}
	for _, q := range wanting[:min(free, len(wanting))] {
		_, late := slices.BinarySearch(h.before, q.Name)
		own[q.Name] = &metricQueue{label: metricLabel("queue", q.Name), late: late}
	}
	h.own = own
}

// divide adds what each queue holds to its series, and returns the queues that have their own.
func (h *metricsHandler) divide(all []bourse.QueueStats, dead map[string][]string) (names []string, queues []*metricQueue) {
	h.other.label = metricLabel("queue", OtherQueues)
	h.before = h.before[:0]
	h.other.state = metricState{}
	for i := range all {
		q := &all[i]
		to := h.own[q.Name]
		if to == nil {
			to = &h.other
			h.before = append(h.before, q.Name)
			h.crowded = true
		} else {
			names = append(names, q.Name)
			queues = append(queues, to)
			to.state = metricState{}
		}
		to.state.add(q, q.Name == bourse.ParkingQueue || len(dead[q.Name]) > 0 && q.Consumers == 0) // as the page counts them
	}
	return names, queues
}

// count adds what is new to the counters of each queue. The other queues get all of the total that no series has had. That
// includes what a queue did between its last scrape and its deletion.
func (h *metricsHandler) count(own []bourse.QueueActivity, total metricValues) {
	for i := range own {
		q, now := h.own[own[i].Name], metricValuesOf(&own[i])
		if q.id != own[i].ID { // it is new, or was declared again
			q.id = own[i].ID
			q.read = metricValues{}
			if q.late {
				q.read = now
				q.late = false
			}
		}
		for k := range now {
			more := max(0, now[k]-q.read[k])
			q.counts[k] += more
			h.given[k] += more
		}
		q.read = now
	}
	was := h.other.counts
	for k := range total {
		h.other.counts[k] = max(was[k], total[k]-h.given[k])
	}
	for _, first := range []int{metricWaited, metricHandled} { // or errors of rounding would add up in an empty histogram
		if h.other.counts[first+metricCount] == was[first+metricCount] {
			h.other.counts[first+metricSum] = was[first+metricSum]
		}
	}
	h.crowded = h.crowded || h.other.counts != was
}
