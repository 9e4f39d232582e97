package admin

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

type overviewJSON struct {
	Now       apijson.Time `json:"now"`
	ReadOnly  bool         `json:"read_only"`
	Queues    int          `json:"queues"`
	Schedules int          `json:"schedules"`
	Consumers int          `json:"consumers"`
	Clients   int          `json:"clients"`
	Messages  struct {
		Ready     int   `json:"ready"`
		Waiting   int   `json:"waiting"` // those of Ready that are no dead letters
		Unacked   int   `json:"unacked"`
		Delayed   int   `json:"delayed"`
		Suspended int   `json:"suspended"`
		Retrying  int   `json:"retrying"`
		Dying     int   `json:"dying"`
		Bytes     int64 `json:"bytes"`
	} `json:"messages"`
	DeadLetters   int            `json:"dead_letters"`
	Oldest        oldestJSON     `json:"oldest,omitzero"`
	Lag           oldestJSON     `json:"lag,omitzero"`
	Published     uint64         `json:"published"`
	Delivered     uint64         `json:"delivered"`
	Unroutable    uint64         `json:"unroutable"`
	Pending       int            `json:"pending"`
	Problems      []problemJSON  `json:"problems"`
	ProblemCounts map[string]int `json:"problem_counts"`
	Memory        memoryJSON     `json:"memory"`
	Disk          diskJSON       `json:"disk"`
	Rates         ratesJSON      `json:"rates"`
	History       historyJSON    `json:"history"`
	Cluster       *clusterJSON   `json:"cluster,omitempty"`

	AMQPConnections *int `json:"amqp_connections,omitempty"`

	Offsite    *offsiteJSON `json:"offsite,omitempty"`
	LastBackup apijson.Time `json:"last_backup,omitzero"`

	VHosts     []VHostLink `json:"vhosts,omitempty"`
	Restricted bool        `json:"restricted,omitempty"`
	HasFlows   bool        `json:"has_flows,omitempty"`
}

// oldestJSON is the queue whose next message is the oldest, or has been due longest. Dead letters do not count.
type oldestJSON struct {
	Queue string         `json:"queue"`
	Age   apijson.Millis `json:"age_ms"`
}

type memoryJSON struct {
	Limit   int64 `json:"limit"`
	Used    int64 `json:"used"`
	Full    bool  `json:"full"`
	Waiters int   `json:"waiters"`
}

type diskJSON struct {
	Bytes    int64 `json:"bytes"`
	Free     int64 `json:"free"`
	Full     bool  `json:"full"`
	Low      bool  `json:"low"`
	Segments int   `json:"segments"`
}

type offsiteJSON struct {
	State string         `json:"state"`
	Wait  bool           `json:"wait"`
	Lag   apijson.Millis `json:"lag_ms"`
}

func (s *server) getOverview(r *request) (any, error) {
	span := r.chartRange()
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	snap, err := s.history.current(r.read)
	if err != nil {
		return nil, err
	}
	st := &snap.stats
	j := overviewJSON{
		Now: apijson.Time(s.clock.Now()), ReadOnly: s.readOnly(r.Request), Queues: len(st.Queues), Schedules: len(st.Schedules),
		Published: st.Published, Unroutable: st.Unroutable, Pending: st.Pending, Clients: len(st.Clients),
		Memory: memoryJSON{st.Memory.Limit, st.Memory.Used, st.Memory.Full, st.Memory.Waiters},
		Disk:   diskJSON{st.Storage.Bytes, st.Storage.DiskFree, st.Storage.DiskFull, st.Storage.DiskLow, st.Storage.Segments},
		Rates:  s.history.rates(""), History: s.history.toJSON("", span),
	}
	if st.Storage == (bourse.StorageStats{}) { // Another engine stores the messages.
		j.Disk.Free = -1
	}
	if o := &st.Offsite; o.State != "" {
		j.Offsite = &offsiteJSON{State: o.State, Wait: o.Wait, Lag: apijson.Age(o.Lag)}
	}
	j.LastBackup = apijson.Time(st.LastBackup)
	if st.Cluster.Node != 0 {
		j.Cluster = clusterToJSON(st.Cluster, s.b.Health())
	}
	if s.opts.AMQP != nil {
		j.AMQPConnections = new(len(s.amqpConnections(r)))
	}
	view := viewOf(r.Request)
	j.VHosts = view.VHosts
	j.Restricted = view.Reads != nil
	j.HasFlows = st.Flows != nil
	j.Problems, j.ProblemCounts = snap.problems(view)
	for _, q := range snap.queues() {
		m := &j.Messages
		m.Ready += q.Ready
		if q.deadLetters == 0 {
			m.Waiting += q.Ready
		}
		m.Unacked += q.Unacked
		m.Delayed += q.Delayed
		m.Suspended += q.Suspended
		m.Retrying += q.Retrying
		m.Dying += q.Dying
		m.Bytes += q.Bytes
		j.Delivered += q.Delivered
		j.Consumers += q.Consumers
		j.DeadLetters += q.deadLetters
		waits := q.Ready > q.PausedReady && q.deadLetters == 0
		if age := apijson.Age(q.Oldest); waits && (j.Oldest.Queue == "" || age > j.Oldest.Age) {
			j.Oldest = oldestJSON{q.Name, age}
		}
		if lag := apijson.Age(q.Lag); waits && (j.Lag.Queue == "" || lag > j.Lag.Age) {
			j.Lag = oldestJSON{q.Name, lag}
		}
	}
	return j, nil
}
