package cluster

// Goal: a cluster gives the same signs of a hung pool, a queue without a worker and an interrupted run as one process does.

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestSignsOnNodes(t *testing.T) { simulate(t, testSignsOnNodes) }

func testSignsOnNodes(t *testing.T) {
	nodes := startGroups(t, 1)
	all := slices.Clone(nodes.all)
	hangs := bourse.Queue{Name: "hangs", AckDeadline: 5 * time.Second}
	require.NoError(t, all[0].Declare(t.Context(), hangs, bourse.JobQueue("forgotten"), bourse.JobQueue("mail")))
	brokertest.Send(t, all[0], "hangs", "a", "b", "c")
	brokertest.Send(t, all[0], "forgotten", "a")
	goOn := make(chan struct{})
	defer close(goOn)
	for _, b := range all[:2] {
		_, err := b.StartWork(t.Context(), "hangs", func(context.Context, *bourse.Delivery) error { <-goOn; return nil }, bourse.WorkOptions{})
		require.NoError(t, err)
	}
	time.Sleep(time.Second)
	for _, clock := range nodes.clocks { // even in virtual time, ten minutes of heartbeats take long
		clock.skip(11 * time.Minute)
	}
	time.Sleep(30 * time.Second)
	for i, b := range all {
		h := b.Health()
		require.Equal(t, []bool{i == 2, true}, []bool{h.Live, h.Ready}, "%+v", h)
		require.True(t, slices.ContainsFunc(inspect.Stats(t, b).JobProblems, func(p bourse.JobProblem) bool {
			return p.Reason == "no_worker" && p.Queue == "forgotten"
		}))
	}

	id, err := all[0].Enqueue(t.Context(), "mail", bourse.Message{})
	require.NoError(t, err)
	started := make(chan struct{})
	_, err = all[2].StartWork(t.Context(), "mail", func(ctx context.Context, _ *bourse.Delivery) error {
		close(started)
		<-ctx.Done()
		return ctx.Err()
	}, bourse.WorkOptions{})
	require.NoError(t, err)
	<-started
	nodes.close(t, 2)
	for _, b := range all[:2] {
		var j bourse.JobRecord
		testenv.Until(t, func() bool { j, _ = b.Job(t.Context(), "mail", id); return j.State == bourse.JobWaiting })
		require.Len(t, j.Attempts, 1)
		require.Equal(t, []any{"interrupted", 1}, []any{j.Attempts[0].Outcome, j.Attempt})
	}
}
