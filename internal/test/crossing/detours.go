package crossing

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
)

// Detour is a way of messages into their queue.
type Detour struct {
	Name string
	// Removes says that its second half acks or replaces messages. Behind a gap in the log, Repair keeps those too.
	Removes bool
	// Transient says that it has a queue in memory, which no Move takes along.
	Transient bool

	declare       func(q, other *bourse.Queue) // changes the first declaration of the trip's queues
	leave, arrive func(*trip)                  // its two halves; leave may be nil
	changes       []aspect                     // what it is for, or is documented to change
}

// Detours lists all of them.
var Detours = []Detour{
	{Name: "none", arrive: publishAll},
	{Name: "transaction", arrive: func(x *trip) { x.ok(x.b.PublishAtomic(x.ctx, x.messages())) }},
	{Name: "release", leave: deliverAll(release), arrive: promoteAll},
	{Name: "reschedule", leave: rescheduleAll, arrive: promoteAll},
	// A failure raises the level with BumpOnRedelivery, and starts a job.
	{Name: "retry", leave: deliverAll(fail), arrive: promoteAll, changes: []aspect{levels, order, unstarted}},
	// A durable job that has started does not expire, and is not evicted.
	{Name: "suspension", leave: deliverAll(suspend), arrive: promoteAll, changes: []aspect{ownExpiry, expiry, unstarted}},
	{Name: "suspended-neighbour", leave: suspendNeighbour, arrive: publishAll},
	// A dead letter loses its own TTL.
	{Name: "replay", leave: deliverAll(reject), arrive: replayAll, changes: []aspect{ownExpiry}},
	{
		Name: "replay-from-memory", Transient: true, declare: func(_, other *bourse.Queue) { other.Transient = true },
		leave: deliverAll(reject), arrive: replayAll, changes: []aspect{ownExpiry},
	},
	{Name: "edit", leave: publishDrafts, arrive: editAll},
	{Name: "replacement", Removes: true, declare: replaceDuplicates, leave: publishDrafts, arrive: replaceAll},
	// Dedup ignores steps.
	{Name: "step", arrive: func(x *trip) { x.startFlow(nil) }, changes: []aspect{unique, unstarted}},
	{Name: "later-step", Removes: true, leave: holdSteps, arrive: ackFirstStep, changes: []aspect{unique, unstarted}},
	{Name: "flow-retry", leave: failFlow, arrive: retryFlow, changes: []aspect{order, unique, unstarted}},
	// A queue knows the levels, the IDs and the bodies only of the messages that arrive after such a setting.
	{
		Name: "later-settings", declare: withoutSettings, leave: publishAll, arrive: update,
		changes: []aspect{levels, order, unique, unstarted, status, room},
	},
	{Name: "later-byte-limit", declare: withoutByteLimit, leave: publishAll, arrive: update},
}

func publishAll(x *trip) { x.ok(x.b.PublishBatch(x.ctx, x.messages())) }

// deliverAll returns a first half that publishes each message and, unless it is delayed, delivers it to handle.
func deliverAll(handle func(context.Context, *bourse.Delivery) error) func(*trip) {
	return func(x *trip) {
		for _, m := range x.messages() {
			x.ok(x.b.Publish(x.ctx, m))
			if !isDelayed(m) {
				x.ok(handle(x.ctx, x.get(x.queue.Name)))
			}
		}
	}
}

func release(_ context.Context, d *bourse.Delivery) error { return d.Release(day) }
func fail(_ context.Context, d *bourse.Delivery) error    { return d.NackAfter(day) }
func reject(_ context.Context, d *bourse.Delivery) error  { return d.Reject("for the detour") }

func suspend(ctx context.Context, d *bourse.Delivery) error {
	sleep := func(ctx context.Context, r *durable.Run, _ struct{}) error {
		return durable.Sleep(ctx, r, "sleep", day)
	}
	return durable.Handler(sleep)(ctx, struct{}{}, d)
}

// suspendNeighbour leaves another job suspended, which must neither take nor make room.
func suspendNeighbour(x *trip) {
	m := bourse.Message{RoutingKey: x.queue.Name, Properties: make([]byte, 2*bodyBytes), Body: make([]byte, bodyBytes)}
	x.ok(x.b.Publish(x.ctx, m))
	x.ok(suspend(x.ctx, x.get(x.queue.Name)))
}

func rescheduleAll(x *trip) {
	publishAll(x)
	for _, m := range x.messages() {
		if !isDelayed(m) {
			x.ok(x.b.Reschedule(x.ctx, x.queue.Name, m.ID, x.b.Clock().Now().Add(day)))
		}
	}
}

func promoteAll(x *trip) {
	for _, m := range x.messages() {
		if !isDelayed(m) {
			x.ok(x.b.Promote(x.ctx, x.find(m.ID)))
		}
	}
}

func replayAll(x *trip) {
	done, err := x.b.Replay(x.ctx, x.other, bourse.ReplayOptions{})
	x.ok(err)
	require.Empty(x, done.Failures, x.queue.Name)
}

// publishDrafts publishes the messages with other headers and without their bodies.
func publishDrafts(x *trip) {
	for _, m := range x.messages() {
		m.Headers = map[string]any{bourse.KindHeader: "draft"}
		m.Body = nil
		x.ok(x.b.Publish(x.ctx, m))
	}
}

func editAll(x *trip) {
	for _, final := range x.messages() {
		x.ok(x.b.Edit(x.ctx, x.find(final.ID), func(m *bourse.Message) error {
			m.Headers = final.Headers
			m.Body = final.Body
			return nil
		}))
	}
}

func replaceDuplicates(q, _ *bourse.Queue) {
	if q.Dedup == (bourse.Dedup{}) {
		q.Dedup.UntilDone = true
	}
	q.Dedup.OnDuplicate = bourse.ReplaceWaiting
}

func replaceAll(x *trip) {
	publishAll(x)
	update(x)
}

// startFlow starts a flow with these steps, and with the jobs of the trip, which wait for the steps named in after.
func (x *trip) startFlow(steps []flow.Step, after ...string) {
	for _, j := range x.jobs() {
		steps = append(steps, flow.NewStep(j.name, j.kind, j.body, after...))
	}
	_, err := flow.Start(x.ctx, x.b, flow.Flow{ID: x.queue.Name, Steps: steps, OnDead: flow.CancelRest})
	x.ok(err)
}

func (x *trip) firstStep() []flow.Step {
	return []flow.Step{flow.NewStep("first", bourse.Kind[int]{Name: "first", Queue: x.other}, 0)}
}

func holdSteps(x *trip)    { x.startFlow(x.firstStep(), "first") }
func ackFirstStep(x *trip) { x.ok(x.get(x.other).AckSync(x.ctx)) }

// failFlow releases the steps, and then makes their flow take them out of their queue again.
func failFlow(x *trip) {
	x.startFlow(x.firstStep())
	settle()
	x.ok(reject(x.ctx, x.get(x.other)))
}

func retryFlow(x *trip) {
	require.Zero(x, x.stats().Length, x.queue.Name)
	x.ok(flow.Retry(x.ctx, x.b, x.queue.Name))
}

func withoutSettings(q, _ *bourse.Queue) { *q = bourse.Queue{Name: q.Name} }

func withoutByteLimit(q, _ *bourse.Queue) {
	if q.MaxBytes != 0 {
		q.MaxBytes = 0
		q.MaxMessages = 1000
	}
}

func update(x *trip) { x.ok(x.b.Update(x.ctx, x.queue)) }
