package jobtest

import (
	"fmt"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// awaitAttention waits until every broker lists and counts the flow with that reason. The flow's name is its ID, since other cases have
// flows in the same broker.
func (f *flows) awaitAttention(want flow.Attention) {
	f.Helper()
	for _, b := range f.all {
		testenv.Until(f, func() bool {
			named, err := flow.List(f.ctx, b, flow.ListOptions{Name: f.id})
			require.NoError(f, err)
			require.Len(f, named.Flows, 1)
			inNeed, err := flow.List(f.ctx, b, flow.ListOptions{Name: f.id, NeedsAttention: true})
			require.NoError(f, err)
			if want == "" {
				return named.Flows[0].Attention == "" && len(inNeed.Flows) == 0
			}
			stats := inspect.Stats(f, b).Flows
			counted := stats != nil && slices.ContainsFunc(stats.Attention, func(a bourse.FlowAttention) bool {
				return a.Reason == string(want) && (a.Flows > 0 || a.Flow == f.id)
			})
			return named.Flows[0].Attention == want && len(inNeed.Flows) == 1 && counted
		}, fmt.Sprintf("the attention %q", want))
	}
}

func attentionForConsumerAndReplay(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{Name: f.id}, flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inR, 2))...)
	f.awaitAttention(flow.AttentionNoConsumer)
	d := f.take(c.q, "a")
	_, err := c.next().Enqueue(c.ctx, c.r, bourse.Message{}) // the flow has a step for that queue, but has not released it
	require.NoError(c, err)
	f.awaitAttention("")
	require.NoError(c, d.Reject("bad row"))
	f.awaitAttention(flow.AttentionReplay)
	require.NoError(c, c.next().Cancel(c.ctx, f.awaitLetter(c.x, "a").Locator))
	f.awaitAttention(flow.AttentionRetry)
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	f.awaitAttention("")
}

func attentionForDeadCompensation(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{Name: f.id, OnDead: flow.CancelRest, OnFailure: flow.NewJob(f.inQ, 0)}, flow.NewStep("a", f.inQ, 1))
	f.kill("a")
	f.kill(flow.OnFailure)
	require.Equal(c, flow.AttentionCompensation, f.wait().Attention)
	f.awaitAttention(flow.AttentionCompensation)
	_, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{IDs: []string{f.id + "/" + flow.OnFailure}})
	require.NoError(c, err)
	require.NoError(c, f.take(c.q, flow.OnFailure).Ack())
	f.awaitAttention("")
}

func attentionForDeadCallback(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{Name: f.id, OnEnd: flow.NewJob(f.inQ, 0)}, flow.NewStep("a", f.inQ, 1))
	require.NoError(c, f.take(c.q, "a").Ack())
	f.kill(flow.OnEnd)
	f.awaitAttention(flow.AttentionReplay)
	require.NoError(c, f.skip(flow.OnEnd))
	f.awaitAttention("")
}
