package jobtest

import (
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// listOf returns nil, or with empty a list that is empty and not nil.
func listOf[T any](empty bool) []T {
	if empty {
		return []T{}
	}
	return nil
}

// emptySelections crosses each call that selects with an empty filter. A list that a program has computed may turn out empty, and must not
// select all then. Neither may an empty name.
func emptySelections(c *callers) {
	f := c.flows(bourse.Queue{History: bourse.History{Window: bourse.MaxDelay}}, nil)
	f.startWith(flow.Flow{}, flow.NewStep("dead", f.inQ, 1), flow.NewStep("live", f.inQ, 2))
	f.kill("dead")
	c.ready(c.q, 1)
	b := c.next()

	purged, purgeErr := b.Purge(c.ctx, "")
	require.Zero(c, purged)
	_, replayErr := b.Replay(c.ctx, "", bourse.ReplayOptions{IDs: []string{}})
	for name, err := range map[string]error{
		"Purge": purgeErr, "Replay": replayErr, "Cancel": b.Cancel(c.ctx, bourse.Locator{}),
		"Cancel in a queue": b.Cancel(c.ctx, bourse.Locator{Queue: c.q}), "AbortMessage": b.AbortMessage(c.ctx, bourse.Locator{Queue: c.q}),
		"Abort": b.Abort(c.ctx, c.q, ""), "Abort anywhere": b.Abort(c.ctx, "", f.id+"/live"),
		"EraseJob": b.EraseJob(c.ctx, c.q, ""), "EraseHistory": b.EraseHistory(c.ctx, ""),
		"flow.Cancel": flow.Cancel(c.ctx, b, ""), "flow.Retry": flow.Retry(c.ctx, b, ""), "flow.Skip": f.skip(""),
	} {
		require.Error(c, err, name)
	}

	jobs := func(q bourse.JobQuery) int {
		q.ID = f.id + "/live"
		page, err := c.next().Jobs(c.ctx, q)
		require.NoError(c, err)
		return len(page.Jobs)
	}
	replay := func(opts bourse.ReplayOptions) int {
		done, err := c.next().Replay(c.ctx, c.x, opts)
		require.NoError(c, err)
		require.Equal(c, bourse.Replayed{Moved: done.Moved}, done)
		return done.Moved
	}
	require.Zero(c, replay(bourse.ReplayOptions{IDs: []string{}, Only: f.awaitLetter(c.x, "dead").Locator}))
	for _, selection := range []struct {
		name  string
		count func(empty bool) int
	}{
		{"BrowseOptions.States", func(e bool) int { return len(c.browsed(c.q, bourse.BrowseOptions{States: listOf[bourse.State](e)})) }},
		{"JobQuery.Queues", func(e bool) int { return jobs(bourse.JobQuery{Queues: listOf[string](e)}) }},
		{"JobQuery.States", func(e bool) int {
			return jobs(bourse.JobQuery{Queues: []string{c.q}, States: listOf[bourse.JobState](e)})
		}},
		{"JobQuery.Args", func(e bool) int { return jobs(bourse.JobQuery{Queues: []string{c.q}, Args: listOf[string](e)}) }},
		{"StepOptions.Names", func(e bool) int {
			page, err := flow.Steps(c.ctx, c.next(), f.id, flow.StepOptions{Names: listOf[string](e)})
			require.NoError(c, err)
			return len(page.Steps)
		}},
		{"ReplayOptions.IDs", func(e bool) int { return replay(bourse.ReplayOptions{IDs: listOf[string](e)}) }},
	} {
		require.Zero(c, selection.count(true), selection.name)
		require.Positive(c, selection.count(false), selection.name)
	}
	f.awaitCounts(flow.Counts{Total: 2, Active: 2})
}
