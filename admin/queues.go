package admin

import (
	"cmp"
	"maps"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

type queueJSON struct {
	Name           string         `json:"name"`
	Ready          int            `json:"ready"`
	Unacked        int            `json:"unacked"`
	Delayed        int            `json:"delayed"`
	Suspended      int            `json:"suspended"`
	Retrying       int            `json:"retrying"`
	Dying          int            `json:"dying"`
	Messages       int            `json:"messages"`
	Bytes          int64          `json:"bytes"`
	Consumers      int            `json:"consumers"`
	Oldest         apijson.Millis `json:"oldest_ms"`
	Lag            apijson.Millis `json:"lag_ms"`
	Paused         bool           `json:"paused"`
	Groups         int            `json:"groups,omitempty"`
	PausedGroups   int            `json:"paused_groups,omitempty"`
	PausedReady    int            `json:"paused_ready,omitempty"`
	DeadLetters    int            `json:"dead_letters"`
	Waiting        int            `json:"waiting"`
	Length         int64          `json:"length"`
	LengthBytes    int64          `json:"length_bytes"`
	MaxLength      int64          `json:"max_length"`
	MaxLengthBytes int64          `json:"max_length_bytes"`
	Problems       []problemKind  `json:"problems"`
	Rates          ratesJSON      `json:"rates"`
	Totals         totalsJSON     `json:"totals"`
	Leader         uint64         `json:"leader,string,omitempty"`
	Shard          uint64         `json:"shard,string,omitempty"`
	Shards         []string       `json:"shards,omitempty"`
	Nodes          []string       `json:"nodes,omitempty"`
	LeaderName     string         `json:"leader_name,omitempty"`
	NodeNames      []string       `json:"node_names,omitempty"`
	Stale          bool           `json:"stale,omitempty"`
	HeldUntil      apijson.Time   `json:"held_until,omitzero"`
}

type totalsJSON struct {
	Published  uint64 `json:"published"`
	Delivered  uint64 `json:"delivered"`
	Acked      uint64 `json:"acked"`
	Failed     uint64 `json:"failed"`
	Released   uint64 `json:"released"`
	TimedOut   uint64 `json:"timed_out"`
	Dead       uint64 `json:"dead"`
	Expired    uint64 `json:"expired"`
	Evicted    uint64 `json:"evicted"`
	Discarded  uint64 `json:"discarded"`
	Purged     uint64 `json:"purged"`
	Cancelled  uint64 `json:"cancelled"`
	Replayed   uint64 `json:"replayed"`
	Rejected   uint64 `json:"rejected"`
	Duplicates uint64 `json:"duplicates"`
}

func (s *server) queueToJSON(q *diagnosedQueue) queueJSON {
	var shards []string
	for i := range q.Shards {
		shards = append(shards, q.Shards[i].Name)
	}
	return queueJSON{
		Name: q.Name, Ready: q.Ready, Unacked: q.Unacked, Delayed: q.Delayed, Dying: q.Dying, Messages: q.messages(), Bytes: q.Bytes,
		Consumers: q.Consumers, Oldest: apijson.Age(q.Oldest), Paused: q.Paused, DeadLetters: q.deadLetters, Waiting: q.Waiting,
		Length: q.Length, LengthBytes: q.LengthBytes, MaxLength: q.MaxMessages, MaxLengthBytes: q.MaxBytes,
		Problems: append([]problemKind{}, q.problems...), Rates: s.history.rates(q.Name), Leader: q.Leader, Shard: q.Shard,
		HeldUntil: apijson.Time(q.HeldUntil), Shards: shards, Nodes: nodesToJSON(q.Nodes), Stale: q.Stale, Suspended: q.Suspended,
		LeaderName: q.nodeNames[q.Leader], NodeNames: namesToJSON(q.nodeNames, q.Nodes),
		Groups: q.Groups, PausedGroups: q.PausedGroups, PausedReady: q.PausedReady, Retrying: q.Retrying, Lag: apijson.Age(q.Lag),
		Totals: totalsJSON{
			Published: q.Enqueued, Delivered: q.Delivered, Acked: q.Acked, Failed: q.Failed, Released: q.Released, TimedOut: q.TimedOut,
			Dead: q.Dead, Expired: q.Expired, Evicted: q.Evicted, Discarded: q.Discarded, Purged: q.Purged, Cancelled: q.Cancelled,
			Replayed: q.Replayed, Rejected: q.Rejected, Duplicates: q.Duplicates,
		},
	}
}

func (q *diagnosedQueue) messages() int { return q.Ready + q.Unacked + q.Delayed + q.Dying }

// deadLetterRank orders queues by the dead letters that they hold, and then by how many messages have died in them.
func (q *diagnosedQueue) deadLetterRank() float64 {
	return float64(q.deadLetters) + float64(q.Dead)/float64(q.Dead+1)
}

// queueOrders has the sort keys of the queue list, other than the name.
var queueOrders = map[string]func(*diagnosedQueue, *history) float64{
	"ready":        func(q *diagnosedQueue, _ *history) float64 { return float64(q.Ready) },
	"unacked":      func(q *diagnosedQueue, _ *history) float64 { return float64(q.Unacked) },
	"delayed":      func(q *diagnosedQueue, _ *history) float64 { return float64(q.Delayed) },
	"suspended":    func(q *diagnosedQueue, _ *history) float64 { return float64(q.Suspended) },
	"retrying":     func(q *diagnosedQueue, _ *history) float64 { return float64(q.Retrying) },
	"dying":        func(q *diagnosedQueue, _ *history) float64 { return float64(q.Dying) },
	"messages":     func(q *diagnosedQueue, _ *history) float64 { return float64(q.messages()) },
	"bytes":        func(q *diagnosedQueue, _ *history) float64 { return float64(q.Bytes) },
	"consumers":    func(q *diagnosedQueue, _ *history) float64 { return float64(q.Consumers) },
	"oldest":       func(q *diagnosedQueue, _ *history) float64 { return float64(q.Oldest) },
	"lag":          func(q *diagnosedQueue, _ *history) float64 { return float64(q.Lag) },
	"dead_letters": func(q *diagnosedQueue, _ *history) float64 { return q.deadLetterRank() },
	"published":    func(q *diagnosedQueue, h *history) float64 { return h.rates(q.Name).Published },
	"delivered":    func(q *diagnosedQueue, h *history) float64 { return h.rates(q.Name).Delivered },
	"acked":        func(q *diagnosedQueue, h *history) float64 { return h.rates(q.Name).Acked },
	"failed":       func(q *diagnosedQueue, h *history) float64 { return h.rates(q.Name).Failed },
	"dead":         func(q *diagnosedQueue, h *history) float64 { return h.rates(q.Name).Dead },
	"problems": func(q *diagnosedQueue, _ *history) (weight float64) {
		for _, kind := range q.problems {
			weight += float64(int(1) << (problemUnroutable - kind))
		}
		return weight
	},
}

func (s *server) listQueues(r *request) (any, error) {
	by := queueOrders[r.choice("sort", append([]string{"name"}, slices.Sorted(maps.Keys(queueOrders))...)...)]
	descending := r.choice("order", "asc", "desc") == "desc" || by != nil && !r.query.Has("order")
	problem := slices.Index(problemKindsInJSON, r.choice("problem", append([]string{""}, problemKindsInJSON...)...))
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	type ranked struct {
		key   float64
		index int // in the order of the names
	}
	snap, err := s.history.current(r.read)
	if err != nil {
		return nil, err
	}
	all, searched := snap.queues(), r.searchFilter()
	chosen := make([]ranked, 0, len(all))
	for i := range all {
		if q := &all[i]; searched(q.Name) && (problem < 0 || slices.Contains(q.problems, problemKind(problem))) {
			key := float64(i)
			if by != nil {
				key = by(q, s.history)
			}
			if descending {
				key = -key
			}
			chosen = append(chosen, ranked{key, i})
		}
	}
	slices.SortFunc(chosen, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.key, b.key), a.index-b.index) })
	window, part := windowOf(r, chosen)
	list := make([]queueJSON, len(part))
	for i, c := range part {
		list[i] = s.queueToJSON(&all[c.index])
	}
	return struct {
		windowJSON
		Queues []queueJSON `json:"queues"`
	}{window, list}, r.paramErr
}

type queueDetailJSON struct {
	Now             apijson.Time   `json:"now"`
	Queue           queueJSON      `json:"queue"`
	Settings        any            `json:"settings"` // from apijson.EncodeQueue
	Consumers       []consumerJSON `json:"consumers"`
	Levels          []levelJSON    `json:"levels"`
	DeadLettersFrom []string       `json:"dead_letters_from"`
	History         historyJSON    `json:"history"`

	JobProblems    []problemJSON `json:"job_problems,omitempty"`
	MessagesHidden bool          `json:"messages_hidden,omitempty"`
}

type consumerJSON struct {
	ID         string `json:"id"`
	Prefetch   int    `json:"prefetch"`
	Unacked    int    `json:"unacked"`
	Priority   int    `json:"priority"`
	AtPrefetch bool   `json:"at_prefetch"`
	Standby    bool   `json:"standby"`

	Client *clientNameJSON `json:"client,omitempty"`
}

type levelJSON struct {
	Ready  int            `json:"ready"`
	Oldest apijson.Millis `json:"oldest_ms"`
}

func (s *server) getQueue(r *request) (any, error) {
	span := r.chartRange()
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	stats, ok := r.read.QueueStats(r.name)
	settings, declared := r.read.Queue(r.name)
	var holders map[string]*clientNameJSON
	var ofJobs []bourse.JobProblem
	if stats.Consumers > 0 || stats.Enqueued > 0 {
		snap, err := s.history.current(r.read)
		if err != nil {
			return nil, err
		}
		holders = snap.clientsByConsumer(viewOf(r.Request))
		ofJobs = jobProblemsByQueue(snap.stats.JobProblems)[r.name]
	}
	if !ok || !declared {
		return nil, apierror.New("not_found", "there is no queue %.255q", r.name)
	}
	sources := r.read.DeadLetterQueues()
	diagnosed := diagnoseQueue(&stats, sources, findAtPrefetch(r.read, []bourse.QueueStats{stats}))
	diagnosed.addJobProblems(ofJobs)
	if stats.Leader != 0 || len(stats.Nodes) > 0 {
		diagnosed.nodeNames = s.nodeNames(r)
	}
	j := queueDetailJSON{
		Now: apijson.Time(s.clock.Now()), Queue: s.queueToJSON(&diagnosed), Settings: apijson.EncodeQueue(settings),
		Consumers: []consumerJSON{}, Levels: []levelJSON{}, DeadLettersFrom: append([]string{}, sources[r.name]...),
		History: s.history.toJSON(r.name, span), MessagesHidden: !viewOf(r.Request).reads(r.name),
		JobProblems: jobProblemsToJSON(ofJobs, viewOf(r.Request)),
	}
	var consumers []bourse.ConsumerStats
	if !stats.Stale { // The page of a queue without a majority must open, and says that it is stale.
		consumers = r.read.Consumers(r.name)
	}
	for _, c := range consumers {
		j.Consumers = append(j.Consumers, consumerJSON{c.ID, c.Prefetch, c.Unacked, c.Priority, atPrefetch(c), c.Standby, holders[c.ID]})
	}
	for _, l := range stats.Levels {
		j.Levels = append(j.Levels, levelJSON{l.Ready, apijson.Age(l.Oldest)})
	}
	return j, nil
}

func atPrefetch(c bourse.ConsumerStats) bool { return c.Unacked >= c.Prefetch }
