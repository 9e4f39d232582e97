package jobtest

import (
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Each call that finds a job by ID meets a job in each state, behind a backlog. A search without an ID, which scans, says what is right.

func lookupsInAQueue(c *callers) { crossLookups(c, 0, bourse.Message{}) }

// A Get takes from any shard, so the backlog is delayed.
func lookupsInShards(c *callers) { crossLookups(c, 2, bourse.Message{Delay: 2 * time.Hour}) }

const (
	lookupBacklog = 200 // of the queue, and of its dead-letter queue
	cheapLookup   = 60  // reads, including those of the messages that have arrived since the last call
)

type lookups struct {
	*callers
	early     bool // a job is looked up between the steps of its history, and not only after them
	expensive []string
}

// jobHistory takes a new job to a state.
type jobHistory struct {
	name        string
	rescheduled error
	run         func(l *lookups, id string)
}

var jobHistories = []jobHistory{
	{"unknown", bourse.ErrNotFound, func(*lookups, string) {}},
	{"waiting", nil, func(l *lookups, id string) { l.add(bourse.Message{ID: id}) }},
	{"transient", nil, func(l *lookups, id string) { l.add(bourse.Message{ID: id, Transient: true}) }},
	{"grouped", nil, func(l *lookups, id string) { l.add(bourse.Message{ID: id, GroupID: id}) }},
	{"delayed", nil, func(l *lookups, id string) { l.add(bourse.Message{ID: id, Delay: time.Hour}) }},
	{"repeated", nil, func(l *lookups, id string) {
		for _, m := range []bourse.Message{{ID: id}, {ID: id, Delay: time.Hour}, {ID: id, Priority: 1}} {
			l.add(m)
		}
	}},
	{"edited", nil, func(l *lookups, id string) {
		l.add(bourse.Message{ID: id})
		at := l.scan(id)[0].Locator
		require.NoError(l, l.next().Edit(l.ctx, at, func(m *bourse.Message) error {
			m.Body = []byte(`{"tested":1,"edited":1}`)
			return nil
		}))
		require.NoError(l, l.next().SetPriority(l.ctx, at, 1))
	}},
	{"running", bourse.ErrNotWaiting, func(l *lookups, id string) { l.start(id) }},
	{"done", bourse.ErrNotFound, func(l *lookups, id string) { require.NoError(l, l.start(id).AckSync(l.ctx)) }},
	{"retrying", nil, func(l *lookups, id string) { l.fail(id) }},
	{"renumbered", nil, (*lookups).renumber},
	{"renumbered and running", bourse.ErrNotWaiting, func(l *lookups, id string) {
		l.renumber(id)
		require.Equal(l, id, l.get(l.q).ID)
	}},
	{"dead", bourse.ErrNotFound, (*lookups).kill},
	{"replayed", nil, func(l *lookups, id string) {
		l.kill(id)
		l.peek(id)
		l.measure("Replay", func(b *bourse.Broker) {
			done, err := b.Replay(l.ctx, l.r, bourse.ReplayOptions{IDs: []string{id}})
			require.NoError(l, err)
			require.Equal(l, 1, done.Moved)
		})
	}},
}

func crossLookups(c *callers, shards int, backlog bourse.Message) {
	c.withDeadLetters(bourse.Queue{Shards: shards, Priorities: 3, Retry: bourse.Backoff{Min: time.Hour, AtTail: true}})
	var ms []bourse.Message
	for i := range lookupBacklog {
		backlog.ID = fmt.Sprint("backlog ", i)
		for _, backlog.RoutingKey = range []string{c.q, c.r} {
			ms = append(ms, backlog)
		}
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, ms))
	for _, b := range c.all {
		_, err := b.Job(c.ctx, c.q, "builds the indexes")
		require.ErrorIs(c, err, bourse.ErrNotFound)
	}
	l := &lookups{callers: c}
	l.measure("Job of the backlog", func(b *bourse.Broker) {
		j, err := b.Job(c.ctx, c.q, "backlog 150")
		require.NoError(c, err)
		require.Equal(c, "backlog 150", j.ID)
	})
	for _, l.early = range []bool{false, true} {
		for _, h := range jobHistories {
			id := fmt.Sprint(h.name, " ", l.early)
			h.run(l, id)
			l.check(id)
			l.measure("Reschedule "+id, func(b *bourse.Broker) {
				require.ErrorIs(c, b.Reschedule(c.ctx, c.q, id, b.Clock().Now().Add(time.Hour)), h.rescheduled, id)
			})
			l.abortAll(id)
		}
	}
	// A node that does not store the queue may turn to another host, which then builds its own index.
	require.LessOrEqual(c, len(l.expensive), 2*(len(c.all)-1), "these calls have read the backlog: %q", l.expensive)
}

// measure notes a call that reads more than a few messages.
func (l *lookups) measure(name string, call func(*bourse.Broker)) {
	b, reads := brokertest.CountReads(l.next(), l.q, l.r)
	call(b)
	if reads.Load() > cheapLookup {
		l.expensive = append(l.expensive, fmt.Sprint(name, ": ", reads.Load()))
	}
}

// scan returns the jobs with an ID, without telling the broker the ID. The arguments only keep the backlog out of the answer.
func (l *lookups) scan(id string) []bourse.JobRecord {
	page, err := l.next().Jobs(l.ctx, bourse.JobQuery{Queues: []string{l.q}, Args: []string{"tested=1"}})
	require.NoError(l, err)
	require.Empty(l, page.Next)
	return slices.DeleteFunc(page.Jobs, func(j bourse.JobRecord) bool { return j.ID != id })
}

func describeJobs(jobs ...bourse.JobRecord) (all []string) {
	for i := range jobs {
		j := &jobs[i]
		all = append(all, fmt.Sprintf("%s in %s at %d: %s %q", j.ID, j.Queue, j.Seq, j.State, j.Body))
	}
	return all
}

// check compares Job and Jobs with a scan, and returns the number of jobs with the ID.
func (l *lookups) check(id string) int {
	want := describeJobs(l.scan(id)...)
	l.measure("Jobs "+id, func(b *bourse.Broker) {
		page, err := b.Jobs(l.ctx, bourse.JobQuery{Queues: []string{l.q}, ID: id})
		require.NoError(l, err)
		require.Equal(l, want, describeJobs(page.Jobs...), id)
	})
	l.measure("Job "+id, func(b *bourse.Broker) {
		j, err := b.Job(l.ctx, l.q, id)
		if len(want) == 0 {
			require.ErrorIs(l, err, bourse.ErrNotFound, id)
			return
		}
		require.NoError(l, err, id)
		require.Equal(l, want[:1], describeJobs(j))
	})
	return len(want)
}

// abortAll checks that each Abort removes one job.
func (l *lookups) abortAll(id string) {
	for left := l.check(id); left > 0; left-- {
		l.measure("Abort "+id, func(b *bourse.Broker) { require.NoError(l, b.Abort(l.ctx, l.q, id), id) })
		require.Equal(l, left-1, l.check(id), id)
	}
	l.measure("Abort "+id, func(b *bourse.Broker) { require.ErrorIs(l, b.Abort(l.ctx, l.q, id), bourse.ErrNotFound, id) })
}

// peek lets the indexes of all nodes see a job in its present state.
func (l *lookups) peek(id string) {
	for _, b := range l.all {
		if l.early {
			_, err := b.Job(l.ctx, l.q, id)
			require.NoError(l, err, id)
		}
	}
}

func (l *lookups) add(m bourse.Message) {
	m.Body = []byte(`{"tested":1}`)
	l.enqueue(l.q, m)
	l.peek(m.ID)
}

func (l *lookups) start(id string) *bourse.Delivery {
	l.add(bourse.Message{ID: id, Priority: 2})
	d := l.get(l.q)
	require.Equal(l, id, d.ID)
	return d
}

// await waits until the only job with an ID is in a queue and in a state.
func (l *lookups) await(id, queue string, state bourse.JobState) {
	testenv.Until(l, func() bool {
		jobs := l.scan(id)
		return len(jobs) == 1 && jobs[0].Queue == queue && jobs[0].State == state
	}, "the state of "+id)
}

func (l *lookups) fail(id string) {
	require.NoError(l, l.start(id).Nack())
	l.await(id, l.q, bourse.JobRetrying)
}

// renumber takes a job through a backoff, at whose end Backoff.AtTail gives it another seq.
func (l *lookups) renumber(id string) {
	require.NoError(l, l.start(id).NackAfter(time.Millisecond))
	l.await(id, l.q, bourse.JobWaiting)
}

func (l *lookups) kill(id string) {
	require.NoError(l, l.start(id).Reject("no"))
	l.await(id, l.r, bourse.JobDead)
}
