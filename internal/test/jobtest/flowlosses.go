package jobtest

import (
	"errors"
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// lostStepCancelsOnlyDependents crosses each way to lose a step with each way to depend on it.
func lostStepCancelsOnlyDependents(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	prefix := f.id
	purge := func(queue string) error {
		_, err := c.next().Purge(c.ctx, queue)
		return err
	}
	for name, lose := range map[string]func() error{
		"abort":           func() error { return c.next().Abort(c.ctx, c.q, f.id+"/lost") },
		"cancel":          func() error { return c.next().Cancel(c.ctx, f.awaitLetter(c.q, "lost").Locator) },
		"purge":           func() error { return purge(c.q) },
		"purge letter":    func() error { f.kill("lost"); return purge(c.x) },
		"abort letter":    func() error { f.kill("lost"); f.awaitEmpty(c.q); return c.next().Abort(c.ctx, c.q, f.id+"/lost") },
		"consumed letter": func() error { f.kill("lost"); return f.take(c.x, "lost").Ack() },
	} {
		f.id = prefix + name
		f.startWith(flow.Flow{},
			flow.NewStep("lost", f.inQ, 1), flow.NewStep("other", f.inR, 1), flow.NewStep("later", f.inR, 1, "other"),
			flow.NewStep("optional", f.inQ, 1, "lost").OnDead(flow.Continue),
			flow.NewStep("strict", f.inQ, 1, "optional").OnDead(flow.CancelRest),
			flow.NewStep("join", f.inQ, 1, "strict", "later"))
		f.awaitLetter(c.q, "lost")
		require.NoError(c, lose(), name)
		f.awaitCancelled("strict")
		require.NoError(c, errors.Join(f.take(c.r, "other").Ack(), f.take(c.r, "later").Ack()), name)
		s := f.wait()
		require.Equal(c, []any{flow.Failed, "lost", 2, 4}, []any{s.State, s.Reason.Step, s.Counts.Done, s.Counts.Cancelled + s.Counts.Dead}, name)

		require.NoError(c, f.skip("lost"), name)
		for _, step := range []string{"optional", "strict", "join"} {
			require.NoError(c, f.take(c.q, step).Ack(), name)
		}
		require.Equal(c, flow.Done, f.wait().State, name)
	}
}

func lostAddedStepCancelsFanIn(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{}, flow.Chain(flow.NewStep("split", f.inQ, 0), flow.NewStep("merge", f.inQ, 0))...)
	split := f.take(c.q, "split")
	require.NoError(c, flow.Add(c.ctx, c.next(), split, flow.NewStep("lost", f.inQ, 1), flow.NewStep("other", f.inQ, 1)))
	require.NoError(c, split.Ack())
	require.NoError(c, c.next().Cancel(c.ctx, f.awaitLetter(c.q, "lost").Locator))
	f.awaitCounts(flow.Counts{Total: 4, Done: 1, Active: 1, Waiting: 1, Cancelled: 1})
	require.NoError(c, f.take(c.q, "other").Ack())
	f.ends(flow.Failed, flow.Counts{Total: 4, Done: 2, Cancelled: 2})
	require.NoError(c, errors.Join(f.skip("lost"), f.take(c.q, "merge").Ack()))
	require.Equal(c, flow.Done, f.wait().State)
}

// abortedJobSparesItsBatch aborts a job while the batch is still open.
func abortedJobSparesItsBatch(c *callers) {
	const n = 100
	f := c.flows(bourse.Queue{}, map[string]stepHandler{flow.OnEnd: identity})
	batch, err := flow.NewBatch(c.next(), f.flow(flow.WaitForReplay))
	require.NoError(c, err)
	for i := 1; i <= n; i++ {
		f.handlers[fmt.Sprint(i)] = identity
		require.NoError(c, batch.Add(c.ctx, flow.NewJob(f.inQ, i)))
		if i == n/2 {
			require.NoError(c, batch.Flush(c.ctx))
			c.ready(c.q, i)
			require.NoError(c, c.next().Abort(c.ctx, c.q, f.id+"/7"))
			f.awaitCounts(flow.Counts{Total: i, Active: i - 1, Cancelled: 1})
		}
	}
	require.NoError(c, batch.Close(c.ctx))
	f.serve(c.q, c.r)
	f.ends(flow.Failed, flow.Counts{Total: n, Done: n - 1, Cancelled: 1})
	require.Equal(c, []int{0, 1}, []int{f.runs(flow.OnSuccess), f.runs(flow.OnEnd)})
}

func (f *flows) awaitCancelled(step string) {
	f.Helper()
	b := f.next()
	testenv.Until(f, func() bool {
		page, err := flow.Steps(f.ctx, b, f.id, flow.StepOptions{Names: []string{step}, State: flow.StepCancelled})
		return err == nil && len(page.Steps) == 1
	}, "the cancellation of "+step)
}
