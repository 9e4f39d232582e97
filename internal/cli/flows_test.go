package cli

// Goal: the commands for flows show and cancel a flow wherever the broker is, and print its names and results as text.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestFlows(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			kind := bourse.Kind[int]{Name: "send", Queue: "mail"}
			_, err := flow.Start(ctx, b, flow.Flow{ID: "f", Name: "import\u202e", Steps: flow.Chain(
				flow.NewStep("a\u202e", kind, 1), flow.NewStep("b", kind, 2), flow.NewStep("c", kind, 3))})
			require.NoError(t, err)
			var d *bourse.Delivery
			next := func() bool { d, err = b.Get(ctx, "mail"); return err == nil }
			testenv.Until(t, next)
			require.NoError(t, firstError(d.SetResult([]byte("ok\x1b")), d.Ack()))
			testenv.Until(t, next)
			require.NoError(t, d.Reject("no"))
			testenv.Until(t, func() bool { s, err := flow.Get(ctx, b, "f"); return err == nil && s.Counts.Dead == 1 })
			// A step counts as dead before its dead letter has joined the first one in the parking queue.
			testenv.Until(t, func() bool {
				parked, _ := inspect.QueueStats(t, b, bourse.ParkingQueue)
				return parked.Ready == 2
			})
		})
		require.Regexp(t, ` f +"import\\u202e" +running +3 +1 +0 +1 +1 +0 +needs a replay\n$`, p.ok("flows"))
		require.Empty(t, p.ok("flows", "-state", "done"))
		require.Regexp(t, `(?s)steps +3: 1 waiting, 0 active, 1 done, 1 dead, 0 cancelled\n.*dead letters in +bourse.parked`,
			p.ok("flow", "f"))
		require.Regexp(t, `\n"a\\u202e" +done +mail +send +- +ok\\x1b\n`, p.ok("steps", "f"))
		require.Regexp(t, `result\nb +dead +mail +send +"a\\u202e" +no\n$`, p.ok("steps", "f", "-state", "dead"))
		require.Equal(t, []any{"f/c", "f/b"}, column(t, p.ok("steps", "f", "-step", "c", "-step", "b", "-json"), "message_id"))
		require.Regexp(t, `flow +f\nstep +b\n`, p.ok("browse", bourse.ParkingQueue, "-seq", "2"))
		p.fails("state is running", "flow", "f", "-wait", "1ms")
		p.fails("want one of", "flows", "-state", "dead")
		for _, command := range []string{"flow", "steps", "cancel-flow"} {
			p.fails("not found", command, "other")
		}

		require.Equal(t, "f is being cancelled\n", p.ok("cancel-flow", "f"))
		p.with(func(b *bourse.Broker) {
			_, err := flow.Wait(ctx, b, "f")
			require.NoError(t, err)
		})
		p.fails("state is cancelled", "flow", "f", "-wait", "1h")
		require.Equal(t, "f has already ended: cancelled\n", p.ok("cancel-flow", "f"))
	})
}
