package jobtest

import (
	"strconv"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// This file has the dead letters whose targets are full, or missing.

// amqpNote is the Note with which the listener marks the queue of a client.
const amqpNote = `{"type":"classic"}`

func fullTargetHoldsUpNoOther(c *callers) {
	const n = 8
	audit, archive := c.r+".audit", c.r+".archive"
	c.declare(bourse.Exchange{Name: c.x, Kind: bourse.Fanout},
		bourse.Queue{Name: c.q, TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{Exchange: c.x}}, bourse.Queue{Name: c.r},
		bourse.Queue{Name: audit, MaxMessages: 2}, bourse.Queue{Name: archive, MaxMessages: 1, Transient: true, AutoDelete: true},
		bourse.Binding{Exchange: c.x, Queue: c.r}, bourse.Binding{Exchange: c.x, Queue: audit},
		bourse.Binding{Exchange: c.x, Queue: archive})
	var want []string
	for i := range n {
		want = append(want, strconv.Itoa(i))
		c.enqueue(c.q, bourse.Message{Body: []byte(want[i])})
	}
	require.Equal(c, want, c.bodies(c.r, n))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Dying == n-1 })
	for _, full := range []string{audit, archive} { // the first gets all its copies while the second stays full
		var got []string
		for range n {
			d := c.await(full)
			got = append(got, string(d.Body))
			require.NoError(c, d.AckSync(c.ctx))
		}
		require.Equal(c, want, got, full)
	}
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Dying == 0 && s.Dead == n })
	for _, target := range []string{c.r, audit, archive} {
		require.EqualValues(c, n, c.awaitStats(target, func(s bourse.QueueStats) bool { return s.Acked == n }).Enqueued, target)
	}
}

// fullTargetKeepsTheOrder has a target in the log of its source. Large and small dead letters alternate, so it has room for the one after
// that which it refuses.
func fullTargetKeepsTheOrder(c *callers) {
	const n = 24
	c.declare(bourse.Queue{Name: c.q, TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: c.r}, AtomicSet: c.q},
		bourse.Queue{Name: c.r, MaxBytes: 5000, AtomicSet: c.q})
	var batch []bourse.Message
	for i := range n {
		batch = append(batch, bourse.Message{RoutingKey: c.q, ID: strconv.Itoa(i), Body: make([]byte, i%2*1000)})
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, batch))
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready >= n/4 })
	for _, m := range batch {
		d := c.await(c.r)
		require.Equal(c, m.ID, d.ID)
		require.NoError(c, d.Ack())
	}
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Dying == 0 })
	require.EqualValues(c, n, c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Acked == n }).Enqueued)
}

func cycleOfEvictionsIsDropped(c *callers) {
	bounded := func(name string) bourse.Queue {
		to := bourse.DeadLetter{RoutingKey: c.r}
		return bourse.Queue{Name: name, MaxMessages: 2, Overflow: bourse.DropHead, StrictLimits: true, DeadLetter: to, Note: amqpNote}
	}
	c.declare(bounded(c.q), bounded(c.r))
	for range 7 {
		c.enqueue(c.q, bourse.Message{})
	}
	s := c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Dead == 3 && s.Dying == 0 })
	require.EqualValues(c, 3, s.Discarded)
}

func unroutableIsDroppedOnRequest(c *callers) {
	to := bourse.DeadLetter{Exchange: c.x, DiscardUnroutable: true}
	c.declare(bourse.Queue{Name: c.q, DeadLetter: to, Retry: bourse.Backoff{Min: 1, AtTail: true}})
	c.enqueue(c.q, bourse.Message{})
	require.NoError(c, c.get(c.q).Release(1)) // which gives it another place in the queue
	require.NoError(c, c.await(c.q).Reject("bad"))
	require.EqualValues(c, 1, c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 }).Discarded)
}

// deadLetterByKeyIsFoundEverywhere checks the searches for a dead letter that DeadLetter.DefaultExchange has sent to the queue of its key.
func deadLetterByKeyIsFoundEverywhere(c *callers) {
	c.declare(bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{DefaultExchange: true}}, bourse.Queue{Name: c.r},
		bourse.Exchange{Name: c.x}, bourse.Binding{Exchange: c.x, Queue: c.q, Key: c.r})
	dead, waiting := c.name+".dead", c.name+".waiting"
	c.enqueue(c.r, bourse.Message{ID: waiting})
	require.NoError(c, c.next().Publish(c.ctx, bourse.Message{Exchange: c.x, RoutingKey: c.r, ID: dead}))
	require.NoError(c, c.get(c.q).Reject("no"))
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready == 2 })
	for _, queues := range [][]string{nil, {c.q}, {c.r}, {c.q, c.r}} {
		q := bourse.JobQuery{Queues: queues, ID: dead, States: []bourse.JobState{bourse.JobDead}}
		require.Equal(c, []string{dead}, c.search(q), queues)
		q.States = []bourse.JobState{bourse.JobWaiting}
		require.Empty(c, c.search(q), queues)
	}
	for _, queue := range []string{"", c.q, c.r} {
		j, err := c.next().Job(c.ctx, queue, dead)
		require.NoError(c, err)
		require.Equal(c, []any{bourse.JobDead, c.q, "no"}, []any{j.State, j.DiedIn, j.Error}, queue)
	}
	j, err := c.next().Job(c.ctx, "", waiting)
	require.NoError(c, err)
	require.Equal(c, bourse.JobWaiting, j.State)
}
