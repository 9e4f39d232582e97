package jobtest

import (
	"fmt"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// replayOfManyKeepsTheirOrder replays more dead letters than one call of a remote client may move.
func replayOfManyKeepsTheirOrder(c *callers) {
	const n = 500
	c.declare(bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: c.x}}, bourse.Queue{Name: c.x})
	var messages []bourse.Message
	var want []string
	for i := range n {
		want = append(want, fmt.Sprint(i))
		messages = append(messages, bourse.Message{RoutingKey: c.q, Body: []byte(want[i])})
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, messages))
	// settleAll takes all messages of the queue, and returns their bodies.
	settleAll := func(settle func(*bourse.Delivery) error) (bodies []string) {
		s := c.subscribe(c.q, bourse.SubscribeOptions{Prefetch: n})
		for range n {
			d, err := s.Next(c.ctx)
			require.NoError(c, err)
			bodies = append(bodies, string(d.Body))
			require.NoError(c, settle(d))
		}
		require.NoError(c, s.Close())
		return bodies
	}
	settleAll(func(d *bourse.Delivery) error { return d.Reject("no") })
	c.ready(c.x, n)
	done, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Equal(c, n, done.Moved)
	require.Equal(c, want, settleAll((*bourse.Delivery).Ack))
}

// replayEvictsNothing replays three dead letters into a queue that has one live message and room for one more.
func replayEvictsNothing(c *callers) {
	body := make([]byte, 1000)
	for name, q := range map[string]bourse.Queue{
		"messages":     {MaxMessages: 2, Overflow: bourse.DropHead},
		"bytes":        {MaxBytes: 2900, Overflow: bourse.DropHead},
		"strict":       {MaxMessages: 2, Overflow: bourse.DropHead, StrictLimits: true},
		"strict bytes": {MaxBytes: 2000, Overflow: bourse.DropHead, StrictLimits: true},
		"dead head":    {MaxMessages: 2, Overflow: bourse.DeadLetterHead},
		"dead refused": {MaxMessages: 2, Overflow: bourse.RejectPublish, DeadLetterRefused: true, StrictLimits: true},
		"rejects":      {MaxMessages: 2, Overflow: bourse.RejectPublish},
		"blocks":       {MaxMessages: 2, Overflow: bourse.Block},
		"group":        {MaxMessages: 2, Overflow: bourse.DropHead, GroupMaxMessages: 1},
		"shards":       {MaxMessages: 2, Overflow: bourse.DropHead, Shards: 2},
		"transient":    {MaxMessages: 2, Overflow: bourse.DropHead, Transient: true, AutoDelete: true},
		"from memory":  {MaxMessages: 2, Overflow: bourse.DropHead},
	} {
		q.Name = c.q + name
		letters := bourse.Queue{Name: c.x + name, Transient: name == "from memory"}
		letters.AutoDelete = letters.Transient
		q.DeadLetter.RoutingKey = letters.Name
		c.declare(q, letters)
		ids := []string{"live", "1", "2", "3"}
		for i, id := range ids[1:] {
			c.enqueue(q.Name, bourse.Message{ID: id, GroupID: "g", Body: body})
			require.NoError(c, c.await(q.Name).Reject("no"), name)
			c.ready(letters.Name, i+1)
			c.ready(q.Name, 0)
		}
		c.enqueue(q.Name, bourse.Message{ID: "live", GroupID: "g", Body: body})

		done, err := c.next().Replay(c.ctx, letters.Name, bourse.ReplayOptions{})
		require.NoError(c, err, name)
		require.Equal(c, []int{1, 2}, []int{done.Moved, done.Failed}, name)
		require.ErrorIs(c, done.Failures[0].Err, bourse.ErrQueueFull, name)
		c.ready(q.Name, 2)
		c.ready(letters.Name, 2)
		require.Equal(c, ids, slices.Concat(c.idsIn(q.Name, bourse.BrowseOptions{}), c.idsIn(letters.Name, bourse.BrowseOptions{})), name)
	}
}

func editEvictsNothing(c *callers) {
	c.declare(bourse.Queue{Name: c.q, MaxBytes: 1000, Overflow: bourse.DropHead})
	c.enqueueAll(c.q, "old", "edited")
	c.ready(c.q, 2)
	require.ErrorIs(c, c.next().Edit(c.ctx, c.find(c.q, "edited").Locator, func(m *bourse.Message) error {
		m.Body = make([]byte, 950)
		return nil
	}), bourse.ErrQueueFull)
	require.Equal(c, []string{"old", "edited"}, c.idsIn(c.q, bourse.BrowseOptions{}))
}

func retryEvictsNothing(c *callers) { retryIntoEvictingQueue(c, bourse.Queue{Name: c.x}) }

func retryFromMemoryEvictsNothing(c *callers) {
	retryIntoEvictingQueue(c, bourse.Queue{Name: c.x, Transient: true, AutoDelete: true})
}

// retryIntoEvictingQueue retries a dead step, and one that the failure has cancelled in the queue, while that queue is full.
func retryIntoEvictingQueue(c *callers, letters bourse.Queue) {
	f := &flows{callers: c, id: fmt.Sprint("retry", letters.Transient), inQ: bourse.Kind[int]{Name: "sum", Queue: c.q}}
	c.declare(bourse.Queue{Name: c.q, MaxMessages: 2, Overflow: bourse.DropHead, DeadLetter: bourse.DeadLetter{RoutingKey: c.x}}, letters)
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("dead", f.inQ, 1), flow.NewStep("saved", f.inQ, 2))
	f.kill("dead")
	require.Equal(c, flow.Failed, f.wait().State)
	f.awaitEmpty(c.q)
	c.enqueueAll(c.q, "old", "new")
	require.NoError(c, f.retry())
	f.awaitLetter(c.q, "saved")
	for _, id := range []string{"old", "new", f.id + "/saved", f.id + "/dead"} {
		d := c.await(c.q)
		require.Equal(c, id, d.ID)
		require.NoError(c, d.Ack())
	}
	require.Equal(c, flow.Done, f.wait().State)
}
