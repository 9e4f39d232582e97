package jobtest

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var forAnHour = bourse.StatusMemory{Window: time.Hour}

// status asks each node for the status of a job, and requires that all agree. It returns Due separately, and clears Since. If a cluster
// corrects its clock between two nodes' answers, the times differ, and it asks again.
func (c *callers) status(queue, id string) (s bourse.Status, due time.Time) {
	c.Helper()
	testenv.Until(c, func() (same bool) {
		var since time.Time
		same = true
		for i, b := range c.all {
			got, err := b.Status(c.ctx, queue, id)
			require.NoError(c, err)
			same = same && (i == 0 || got.Since.Equal(since) && got.Due.Equal(due))
			since = got.Since
			due = got.Due
			got.Since = (time.Time{})
			got.Due = (time.Time{})
			if i > 0 {
				require.Equal(c, s, got)
			}
			s = got
		}
		return same
	}, "equal times on all nodes")
	return s, due
}

func (c *callers) statusIs(queue, id string, want bourse.Status) {
	c.Helper()
	got, _ := c.status(queue, id)
	require.Equal(c, want, got)
}

// awaitStatus waits until the status satisfies ok, for changes that no call waits for.
func (c *callers) awaitStatus(queue, id string, ok func(bourse.Status) bool) bourse.Status {
	c.Helper()
	b := c.next()
	testenv.Until(c, func() bool { s, err := b.Status(c.ctx, queue, id); return err == nil && ok(s) }, "the status of "+id)
	s, _ := c.status(queue, id)
	return s
}

func statusFromWaitingToDone(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Priorities: 2, Status: forAnHour})
	late, urgent := c.enqueue(c.q, bourse.Message{Transient: true}), c.enqueue(c.q, bourse.Message{Priority: 1})
	c.statusIs(c.q, urgent, bourse.Status{State: bourse.JobWaiting, Place: 1})
	c.statusIs(c.q, late, bourse.Status{State: bourse.JobWaiting, Place: 2})

	d := c.get(c.q)
	c.statusIs(c.q, urgent, bourse.Status{State: bourse.JobRunning, Attempt: 1})
	result := []byte(strings.Repeat("r", model.MaxResultBytes))
	require.ErrorIs(c, d.SetResult(make([]byte, bourse.ResultBytesLimit+1)), bourse.ErrInvalid)
	require.NoError(c, d.SetResult(result))
	require.NoError(c, d.AckSync(c.ctx))
	require.ErrorIs(c, d.SetResult(nil), bourse.ErrUnknownDelivery)
	c.statusIs(c.q, urgent, bourse.Status{State: bourse.JobDone, Attempt: 1, Result: result})
	c.statusIs(c.q, late, bourse.Status{State: bourse.JobWaiting, Place: 1})

	_, err := c.next().Status(c.ctx, c.q, "unheard of")
	require.ErrorIs(c, err, bourse.ErrNotFound)
}

func statusOfDelayedJob(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	at := time.Now().AddDate(1, 0, 0).UTC()
	s, due := c.status(c.q, c.enqueue(c.q, bourse.Message{DeliverAt: at}))
	require.Equal(c, bourse.Status{State: bourse.JobWaiting}, s)
	require.Equal(c, at, due.UTC())
}

func resultOfSuccessfulAttempt(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	c.work(c.q, func(_ context.Context, d *bourse.Delivery) error {
		if d.Failures == 0 {
			return errors.Join(d.SetResult([]byte("first")), errors.New("again"))
		}
		return d.SetResult(d.Body)
	}, bourse.WorkOptions{})
	id := c.enqueue(c.q, bourse.Message{Body: []byte("second")})
	s := c.awaitStatus(c.q, id, func(s bourse.Status) bool { return s.State == bourse.JobDone })
	require.Equal(c, bourse.Status{State: bourse.JobDone, Attempt: 2, Result: []byte("second")}, s)
}

func resultWithPublishAndInbox(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, Inbox: bourse.InboxMemory{Window: time.Hour}})
	first := c.enqueue(c.q, bourse.Message{})
	d := c.get(c.q)
	require.NoError(c, d.SetResult([]byte("1")))
	require.NoError(c, d.AckAndPublish(c.ctx, bourse.Message{RoutingKey: c.q, ID: "second"}))
	c.statusIs(c.q, first, bourse.Status{State: bourse.JobDone, Attempt: 1, Result: []byte("1")})
	inbox, err := c.next().InboxContext(c.ctx, c.q)
	require.NoError(c, err)
	d = c.get(c.q)
	require.NoError(c, d.SetResult([]byte("2")))
	require.NoError(c, inbox.Done(c.ctx, d))
	c.statusIs(c.q, "second", bourse.Status{State: bourse.JobDone, Attempt: 1, Result: []byte("2")})
}

func statusOfDeadAndReplayed(c *callers) {
	near := c.r + ".near" // in a cluster it shares the log of the source, and the other may not
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, AtomicSet: c.x, DeadLetter: bourse.DeadLetter{Exchange: c.x}},
		bourse.Queue{Name: c.r, Status: forAnHour}, bourse.Queue{Name: near, AtomicSet: c.x},
		bourse.Exchange{Name: c.x, Kind: bourse.Fanout},
		bourse.Binding{Exchange: c.x, Queue: c.r}, bourse.Binding{Exchange: c.x, Queue: near})
	id := c.enqueue(c.q, bourse.Message{})
	require.NoError(c, c.get(c.q).Reject("no such user"))
	s := c.awaitStatus(c.q, id, func(s bourse.Status) bool { return len(s.Where) > 0 })
	require.ElementsMatch(c, []string{c.r, near}, s.Where)
	s.Where = nil
	require.Equal(c, bourse.Status{State: bourse.JobDead, Attempt: 1, Reason: bourse.ReasonRejected, Note: "no such user"}, s)
	c.statusIs(c.r, id, bourse.Status{State: bourse.JobWaiting, Place: 1})
	_, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
	require.NoError(c, err)
	c.statusIs(c.q, id, bourse.Status{State: bourse.JobWaiting, Place: 1})
}

func statusAddedByUpdate(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	early := c.enqueue(c.q, bourse.Message{})
	_, err := c.next().Status(c.ctx, c.q, early)
	require.ErrorContains(c, err, "Queue.Status")
	require.ErrorContains(c, c.get(c.q).SetResult(nil), "Queue.Status")
	require.NoError(c, c.next().Update(c.ctx, bourse.Queue{Name: c.q, Status: forAnHour}))
	c.statusIs(c.q, c.enqueue(c.q, bourse.Message{}), bourse.Status{State: bourse.JobWaiting, Place: 1})
	_, err = c.next().Status(c.ctx, c.q, early)
	require.ErrorIs(c, err, bourse.ErrNotFound)
	require.NoError(c, c.next().Abort(c.ctx, c.q, early))
}
