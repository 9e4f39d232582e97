package jobtest

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

func replaySkipsOrphans(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	prefix, dead := f.id, 0
	// die starts a flow whose step "charge" dies. Nothing consumes its other steps and its callbacks.
	die := func(name string, settings flow.Flow, others ...flow.Step) {
		f.id = prefix + name
		settings.ID = f.id
		settings.Steps = append(others, flow.NewStep("charge", f.inQ, 1))
		_, err := flow.Start(c.ctx, c.next(), settings)
		require.NoError(c, err)
		c.ready(c.q, 1)
		require.NoError(c, c.get(c.q).Reject("declined"))
		dead++
		c.ready(c.x, dead)
	}
	die("cancelled", flow.Flow{})
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	f.ends(flow.Cancelled, flow.Counts{Total: 1, Dead: 1})
	die("refunding", flow.Flow{OnEnd: flow.NewJob(f.inR, 0)})
	f.awaitCounts(flow.Counts{Total: 1, Dead: 1})
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	die("failed", flow.Flow{OnDead: flow.CancelRest})
	f.ends(flow.Failed, flow.Counts{Total: 1, Dead: 1})
	die("continued", flow.Flow{OnDead: flow.Continue}, flow.NewStep("other", f.inR, 1))
	f.awaitCounts(flow.Counts{Total: 2, Active: 1, Dead: 1})
	die("reused", flow.Flow{OnDead: flow.CancelRest, Retention: time.Millisecond})
	f.forgotten()
	die("reused", flow.Flow{})
	f.awaitCounts(flow.Counts{Total: 1, Dead: 1})
	c.enqueue(c.q, bourse.Message{ID: "plain"})
	require.NoError(c, c.get(c.q).Reject(""))
	c.ready(c.x, 7)

	named := prefix + "cancelled/charge"
	for _, one := range []bourse.ReplayOptions{{Only: c.find(c.x, named).Locator}, {IDs: []string{named}}} {
		done, err := c.next().Replay(c.ctx, c.x, one)
		require.NoError(c, err)
		require.Equal(c, bourse.Replayed{Orphans: 1}, done)
	}
	done, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Equal(c, bourse.Replayed{Moved: 2, Orphans: 5}, done)
	f.awaitCounts(flow.Counts{Total: 1, Active: 1})
	done, err = c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{RunOrphans: true})
	require.NoError(c, err)
	require.Equal(c, bourse.Replayed{Moved: 5}, done)
}
