package jobtest

// Goal: nothing takes the job of one tenant for that of another. Method: two message groups get the same job, and each thing that has an
// identity must tell them apart, and still recognise a repeat within one group.

import (
	"context"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
)

func forTenant[T any](k bourse.Kind[T], tenant string) bourse.Kind[T] {
	return k.With(bourse.Message{GroupID: tenant})
}

func messageOf[T any](c *callers, k bourse.Kind[T], v T) bourse.Message {
	c.Helper()
	m, err := k.Message(v)
	require.NoError(c, err)
	return m
}

func uniqueJobsOfTenants(c *callers) {
	from := c.q + ".from"
	c.declare(bourse.Queue{Name: from, AtomicSet: c.q})
	for name, dedup := range map[string]bourse.Dedup{
		"window": {Window: time.Hour}, "done": untilDone, "debounce": {UntilStarted: true, OnDuplicate: bourse.DebounceWaiting},
	} {
		queue := c.q + name
		c.declare(bourse.Queue{Name: queue, Dedup: dedup, AtomicSet: c.q})
		for i, way := range publishWays {
			kind := bourse.Kind[int]{Name: "n", Queue: queue, Unique: true}
			if name == "debounce" {
				kind.UniqueKey = func(n int) string { return fmt.Sprint(n) }
			}
			late := messageOf(c, kind, i) // it gets its group after its ID
			late.GroupID = "b"
			for _, m := range []bourse.Message{messageOf(c, kind, i), messageOf(c, forTenant(kind, "a"), i), late} {
				require.NoError(c, way.start(c.ctx, c.next(), from, m)(), way.method)
			}
			repeats, err := c.next().SubmitBatch(c.ctx, []bourse.Message{messageOf(c, forTenant(kind, "b"), i), late})
			require.NoError(c, err)
			require.Equal(c, repeats[0], repeats[1])
			require.True(c, repeats[0].Duplicate, "%s, %s", name, way.method)
		}
		s, err := c.next().CurrentStats(c.ctx, queue)
		require.NoError(c, err)
		require.EqualValues(c, 3*len(publishWays), s.Enqueued, name)
	}
}

func uniqueJobNeedsDedup(c *callers) {
	q, from := bourse.Queue{Name: c.q, AtomicSet: c.q}, c.q+".from"
	c.declare(q, bourse.Queue{Name: from, AtomicSet: c.q}, bourse.Queue{Name: c.r, Dedup: untilDone, AtomicSet: c.q},
		bourse.Exchange{Name: c.x, Kind: bourse.Fanout},
		bourse.Binding{Exchange: c.x, Queue: c.q}, bourse.Binding{Exchange: c.x, Queue: c.r})
	kind := bourse.Kind[int]{Name: "n", Queue: c.q, Unique: true}
	direct, routed := messageOf(c, kind, 1), messageOf(c, kind, 1)
	routed.Exchange = c.x
	for _, way := range publishWays {
		for _, m := range []bourse.Message{direct, routed} {
			err := way.start(c.ctx, c.next(), from, m)()
			require.ErrorIs(c, err, bourse.ErrInvalid, way.method)
			require.ErrorContains(c, err, fmt.Sprintf("needs Queue.Dedup, which the queue %q lacks", c.q), way.method)
		}
	}

	id := c.enqueue(c.r, direct)
	d := c.get(c.r)
	d.RoutingKey = c.q
	require.NoError(c, d.AckAndPublish(c.ctx, d.Message), "a job may move on")
	require.Equal(c, id, c.take(c.q).ID)

	q.Dedup = untilDone
	require.NoError(c, c.next().Update(c.ctx, q))
	c.enqueue(c.q, direct) // on another node, which may not know the update yet
}

// identitiesOfTenants covers what goes by the ID of a job, and what has a name of its own.
func identitiesOfTenants(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: untilDone, Status: forAnHour, Inbox: bourse.InboxMemory{Window: time.Hour}},
		bourse.Queue{Name: c.r})
	kind := bourse.ResultKind[int, string]{Kind: bourse.Kind[int]{Name: "n", Queue: c.q, Unique: true}}
	c.work(c.q, bourse.Mux(kind.Handle(durable.ResultHandler(func(ctx context.Context, r *durable.Run, _ int) (string, error) {
		signal, err := durable.Await[string](ctx, r, "go", time.Hour)
		return signal + " " + r.Key("charge"), err
	}))), bourse.WorkOptions{})
	ids, keys := map[string]string{}, map[string]bool{}
	for _, tenant := range []string{"a", "b"} {
		ids[tenant] = enqueueKind(c, forTenant(kind.Kind, tenant), 1)
	}
	for tenant, id := range ids {
		require.NoError(c, durable.Signal(c.ctx, c.next(), c.q, id, "go", tenant))
	}
	for tenant, id := range ids {
		result, err := kind.Wait(c.ctx, c.next(), id)
		require.NoError(c, err)
		require.Equal(c, tenant, result[:1], "each has its own signal and result")
		keys[result[2:]] = true
	}
	require.Len(c, keys, 2, "each has its own idempotency key")

	// The user chooses the ID of a flow and the name of a schedule. Their reuse for another tenant is an error, and no repeat.
	plain := bourse.Kind[int]{Name: "n", Queue: c.r}
	for name, submit := range map[string]func(bourse.Kind[int]) error{
		"flow": func(k bourse.Kind[int]) error {
			_, err := flow.Start(c.ctx, c.next(), flow.Flow{ID: "tenants.flow", Steps: []flow.Step{flow.NewStep("s", k, 1)}})
			return err
		},
		"batch": func(k bourse.Kind[int]) error {
			batch, err := flow.NewBatch(c.next(), flow.Flow{ID: "tenants.batch"})
			require.NoError(c, err)
			require.NoError(c, batch.Add(c.ctx, flow.NewJob(k, 1)))
			return batch.Close(c.ctx)
		},
		"schedule": func(k bourse.Kind[int]) error {
			return c.next().Declare(c.ctx, bourse.Schedule{Name: c.x, Every: time.Hour, Message: messageOf(c, k, 1)})
		},
	} {
		require.NoError(c, submit(forTenant(plain, "a")), name)
		require.NoError(c, submit(forTenant(plain, "a")), name)
		require.ErrorIs(c, submit(forTenant(plain, "b")), bourse.ErrPrecondition, name)
	}
}
