package cli

// Goal: the CLI marks the dead letters of a cancelled flow, and leaves them out of each way of replaying them, unless told otherwise;
// and it says why a step does not move.

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestOrphansAndStalledSteps(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			orders := bourse.Queue{Name: "orders", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}, Retry: bourse.Backoff{Min: time.Hour}}
			require.NoError(t, b.Declare(ctx, orders, bourse.Queue{Name: "dead"}))
			charge := flow.NewStep("charge", bourse.Kind[int]{Name: "charge", Queue: "orders"}, 1)
			declined := errors.New("declined\x1b")
			for _, id := range []string{"order\u202e", "held", "retrying"} {
				_, err := flow.Start(ctx, b, flow.Flow{ID: id, Steps: []flow.Step{charge}})
				require.NoError(t, err)
				fail := func(context.Context, *bourse.Delivery) error {
					if id == "retrying" {
						return declined
					}
					return bourse.Reject(declined)
				}
				testenv.Until(t, func() bool { return b.WorkOne(ctx, "orders", fail, bourse.WorkOptions{}) == nil })
			}
			testenv.Until(t, func() bool {
				dead, _ := inspect.QueueStats(t, b, "dead")
				source, _ := inspect.QueueStats(t, b, "orders")
				return dead.Ready == 2 && source.Delayed == 1
			})
			require.NoError(t, flow.Cancel(ctx, b, "order\u202e"))
			_, err := flow.Wait(ctx, b, "order\u202e")
			require.NoError(t, err)
		})
		require.Regexp(t, `backoff until [-\d :]+, no consumer, 1 failed attempt, last error: declined\\x1b\n`, p.ok("steps", "retrying"))
		require.Regexp(t, `\n1 +ready \(flow cancelled\) .*\n2 +ready  `, p.ok("browse", "dead"))
		require.Regexp(t, `\norphan +flow cancelled\n`, p.ok("browse", "dead", "-seq", "1"))

		const warning = `warning: This includes 1 dead letter that no flow waits for any more: "order\u202e" (flow cancelled).`
		replay := func(args string) (out, errs string) {
			status, out, errs := p.run("", strings.Fields("replay dead "+args)...)
			require.Equal(t, exitOK, status, errs)
			return out, errs
		}
		for _, args := range []string{"-all", "-seq 1", "-kind charge"} {
			_, errs := replay(args + " -dry-run -run-orphans")
			require.Contains(t, errs, warning, args)
		}
		_, errs := replay("-id held/charge -dry-run -run-orphans")
		require.NotContains(t, errs, "warning")
		for _, c := range [][2]string{
			{"-all -dry-run", "1 message would be replayed"}, {"-seq 1", "0 messages replayed"}, {"-all", "1 message replayed"},
		} {
			out, errs := replay(c[0])
			require.Equal(t, c[1]+", 1 orphan left out\n", out)
			require.NotContains(t, errs, "warning")
		}
		out, errs := replay("-all -run-orphans")
		require.Equal(t, "1 message replayed\n", out)
		require.Contains(t, errs, warning)
	})
}
