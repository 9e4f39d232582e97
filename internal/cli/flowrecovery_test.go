package cli

// Goal: the CLI finds a failed flow, says why it has failed and what a retry or a skip will do, and prints its error as text.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestRetryAndSkip(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		kind := bourse.Kind[int]{Name: "send", Queue: "mail"}
		fail := func(b *bourse.Broker) {
			var d *bourse.Delivery
			testenv.Until(t, func() bool {
				d, _ = b.Get(ctx, "mail")
				return d != nil
			})
			require.NoError(t, d.Reject("no\x1b[2J"))
			_, err := flow.Wait(ctx, b, "f")
			require.NoError(t, err)
		}
		p.with(func(b *bourse.Broker) {
			_, err := flow.Start(ctx, b, flow.Flow{ID: "f", Name: "order", OnDead: flow.CancelRest, Timeout: time.Hour, Steps: flow.Chain(
				flow.NewStep("a", kind, 1), flow.NewStep("b", kind, 2), flow.NewStep("c", kind, 3).OnDead(flow.Continue))})
			require.NoError(t, err)
			fail(b)
		})
		require.Regexp(t, ` f +order +failed .* can be retried: step "a" is dead: no\\x1b\[2J\n$`,
			p.ok("flows", "-attention", "-name", "order"))
		require.Empty(t, p.ok("flows", "-name", "other"))
		require.Regexp(t, `(?s)reason +step "a" is dead: no\\x1b\[2J\nattention +can be retried: use retry-flow.*timeout +1h0m0s`,
			p.ok("flow", "f"))
		require.Regexp(t, `\nc +cancelled \(optional\) `, p.ok("steps", "f"))

		_, out, errs := p.run("", "retry-flow", "f")
		require.Contains(t, errs, "This runs the dead steps of f again")
		require.Equal(t, "f is being retried\n", out)
		p.with(fail)
		p.fails(`has no step x`, "skip-step", "f", "x")
		_, out, errs = p.run("", "skip-step", "f", "a")
		require.Contains(t, errs, "This permanently deletes the job and the dead letters of step a")
		require.Equal(t, "step a of f is skipped\n", out)
		p.with(fail)
		require.Regexp(t, `(?s)1 skipped\n.*resumed +2 times`, p.ok("flow", "f"))

		require.Equal(t, "f stays failed, and can no longer be retried\n", p.ok("cancel-flow", "f"))
		require.Empty(t, p.ok("flows", "-attention"))
		p.fails("was cancelled after it had failed", "retry-flow", "f")
		p.fails("was cancelled after it had failed", "skip-step", "f", "b")
	})
}
