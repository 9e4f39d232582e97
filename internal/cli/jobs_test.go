package cli

// Goal: the commands for jobs show and change what the Go API does, wherever the broker is, and print what handlers stored as text.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/patience"
)

// withJobs declares the queue "work", with one job that is done, one that is dead and two that wait.
func (p place) withJobs() {
	p.with(func(b *bourse.Broker) {
		require.NoError(p.t, b.Declare(ctx, bourse.Queue{Name: "work", Status: bourse.StatusMemory{Window: time.Hour}}))
		for _, m := range [][2]string{{"good", "mail"}, {"bad", "mail"}, {"next", "sms\x1b[2J"}, {"last", "mail"}} {
			_, err := b.Enqueue(ctx, "work", bourse.Message{ID: m[0], Headers: map[string]any{bourse.KindHeader: m[1]}})
			require.NoError(p.t, err)
		}
		d, err := b.Get(ctx, "work")
		require.NoError(p.t, err)
		require.NoError(p.t, first(d.SetResult([]byte("sent\x1b[2J\n2")), d.Ack()))
		d, err = b.Get(ctx, "work")
		require.NoError(p.t, err)
		require.NoError(p.t, d.Reject("no\x1b[2J"))
		patience.Until(p.t, func() bool { s, err := b.Status(ctx, "work", "bad"); return err == nil && len(s.Where) > 0 })
	})
}

func TestJobs(t *testing.T) {
	everywhere(t, func(t *testing.T, p place) {
		p.withJobs()
		require.Regexp(t, `(?s)state +done\n.*attempt +1\n\nsent\\x1b\[2J\n2\n$`, p.ok("status", "work", "good"))
		require.Regexp(t, `(?s)state +dead\n.*note +no\\x1b\[2J\ndead letter in +bourse.parked\n$`, p.ok("status", "work", "bad"))
		require.Equal(t, []any{2.0}, column(t, p.ok("status", "work", "last", "-json"), "place"))
		p.fails("not found", "status", "work", "other")
		p.fails("job is empty", "status", "work", "")
		p.fails("keeps no status", "status", "jobs", "first")

		require.Regexp(t, `next +"sms\\x1b\[2J" `, p.ok("browse", "work"))
		p.ok("publish", "work", "{}", "-kind", "push", "-id", "pushed")
		p.fails("-kind is empty", "publish", "work", "{}", "-kind", "")
		listed := p.ok("browse", "work", "-json", "-kind", "mail", "-kind", "push")
		require.Equal(t, []any{"last", "pushed"}, column(t, listed, "message_id"))

		p.fails("pass a filter", "abort", "work")
		p.fails("cannot be combined", "abort", "work", "next", "-dry-run")
		status, _, _ := p.run("", "abort", "work", "good")
		require.Equal(t, unknown, status)
		require.Equal(t, "1 message aborted\n", p.ok("abort", "work", "next"))
		require.Equal(t, "1 message aborted\n", p.ok("abort", "work", "-kind", "push"))
		require.Equal(t, []string{"last"}, p.ids("work"))
		require.Contains(t, p.ok("status", "work", "next"), "cancelled")
	})
}

func TestAbortStopsHandlers(t *testing.T) {
	p := running(t, filled(t))
	working, stop := context.WithCancel(ctx)
	events, ended := make(chan error, 2), make(chan error)
	go func() { // ends with working; the test waits for it
		ended <- p.b.Work(working, "mail", func(ctx context.Context, _ *bourse.Delivery) error {
			events <- nil
			<-ctx.Done()
			events <- context.Cause(ctx)
			return nil
		}, bourse.WorkOptions{})
	}()
	for _, args := range [][]string{{"-seq", "2"}, {"j"}, {"-state", "unacked"}} {
		p.ok("publish", "mail", "x", "-id", "j")
		patience.Within("the start", func() { <-events })
		p.ok(append([]string{"abort", "mail"}, args...)...)
		patience.Within("the abort", func() { require.ErrorIs(t, <-events, bourse.ErrAborted) })
	}
	stop()
	require.NoError(t, <-ended)
}

func TestShardIsShown(t *testing.T) {
	p := running(t, filled(t))
	require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "s", Shards: 2}))
	p.ok("publish", bourse.ShardName("s", 1), "x")
	require.Regexp(t, `\nbourse.shard.s.1 +1 +ready`, p.ok("browse", "s"))
	require.Regexp(t, `shard +bourse.shard.s.1\n`, p.ok("browse", "bourse.shard.s.1", "-seq", "1"))
}
