package api_test

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// Goal: the same as in golden_test.go, for flows after a failure. Method: testdata/goldenflows is what a killed process left, with a flow
// that has failed, one that waits for a replay and one whose OnFailure waits for a handler, both in its checkpoint and in the log behind
// that. It was made by
//
//	go test -run TestGoldenFlowRecovery ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenFlowsDir = repositoryRoot + "/testdata/goldenflows/killed"

func makeGoldenFlows(t *testing.T, to string) {
	dir := t.TempDir()
	b, clock := goldenBroker(t, dir)
	defer b.Close()
	for _, queue := range []string{"early", "late"} {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue}))
		kind := bourse.Kind[int]{Name: "k", Queue: queue}
		start := func(name string, f flow.Flow, steps ...flow.Step) *bourse.Delivery {
			f.ID = queue + "-" + name
			f.Steps = steps
			_, err := flow.Start(ctx, b, f)
			require.NoError(t, err)
			return mustGet(t, b, queue)
		}
		require.NoError(t, start("failed", flow.Flow{OnEnd: flow.NewJob(kind, 0)}, flow.NewStep("dead", kind, 1).OnDead(flow.CancelRest),
			flow.NewStep("shelved", kind, 2), flow.NewStep("kept", kind, 3, "dead"), flow.NewStep("skipped", kind, 4, "dead")).Reject("no"))
		clock.Advance(0) // waits for the dead letter
		require.NoError(t, errors.Join(mustGet(t, b, queue).Ack(), flow.Skip(ctx, b, queue+"-failed", "skipped")))

		require.NoError(t, start("waiting", flow.Flow{Timeout: time.Hour}, flow.NewStep("a", kind, 1)).Reject("no"))
		require.NoError(t, flow.Retry(ctx, b, queue+"-waiting"))
		clock.Advance(0)
		require.NoError(t, mustGet(t, b, queue).Reject("again"))
		clock.Advance(0)

		start("undone", flow.Flow{OnFailure: flow.NewJob(kind, 0)}, flow.NewStep("running", kind, 1))
		require.NoError(t, flow.Cancel(ctx, b, queue+"-undone"))
		if queue == "early" {
			require.NoError(t, b.Compact(ctx))
		}
	}
	copyDir(t, dir, to)
}

func TestGoldenFlowRecovery(t *testing.T) {
	if _, err := os.Stat(goldenFlowsDir); rewriting() && err != nil {
		makeGoldenFlows(t, goldenFlowsDir)
	}
	fresh, old, restored := t.TempDir(), t.TempDir(), t.TempDir()
	makeGoldenFlows(t, fresh)
	copyDir(t, goldenFlowsDir, old)
	for _, dir := range []string{old, fresh, restored} {
		b, clock := goldenBroker(t, dir)
		if dir == fresh {
			var backup bytes.Buffer
			require.NoError(t, errors.Join(b.Compact(ctx), b.Backup(ctx, &backup)))
			require.NoError(t, bourse.Restore(restored, &backup))
		}
		clock.Advance(time.Hour + time.Minute)
		for _, queue := range []string{"early", "late"} {
			require.NoError(t, flow.Retry(ctx, b, queue+"-failed"))
			var ran []string
			for clock.Advance(0); stats(t, b, queue).Ready > 0; clock.Advance(0) {
				d := mustGet(t, b, queue)
				ran = append(ran, d.ID[len(queue):]+"="+string(d.Body))
				require.NoError(t, d.Ack())
			}
			slices.Sort(ran)
			want := []string{"-failed/OnEnd=0", "-failed/dead=1", "-failed/kept=3", "-failed/shelved=2", "-undone/OnFailure=0"}
			require.Equal(t, want, ran)
			for name, want := range map[string]flow.Cause{"failed": "", "waiting": flow.CauseTimeout, "undone": flow.CauseCancelled} {
				s, err := flow.Wait(ctx, b, queue+"-"+name)
				require.NoError(t, err)
				require.Equal(t, want, s.Reason.Cause)
			}
		}
		require.NoError(t, b.Close())
	}
}
