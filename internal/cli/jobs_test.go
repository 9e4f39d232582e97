package cli

// Goal: the commands for jobs show and change what the Go API does, wherever the broker is, and print what handlers stored as text.

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// withJobs declares the queue "work", with one job that is done, one that is dead and two that wait.
func (p testBroker) withJobs() {
	p.with(func(b *bourse.Broker) {
		require.NoError(p.t, b.Declare(ctx, bourse.Queue{
			Name: "work", Status: bourse.StatusMemory{Window: time.Hour, List: true}, Dedup: bourse.Dedup{UntilDone: true},
		}))
		for _, m := range [][2]string{{"good", "mail"}, {"bad", "mail"}, {"next", "sms\x1b[2J"}, {"last", "mail"}} {
			_, err := b.Enqueue(ctx, "work", bourse.Message{ID: m[0], Headers: map[string]any{bourse.KindHeader: m[1]}})
			require.NoError(p.t, err)
		}
		d, err := b.Get(ctx, "work")
		require.NoError(p.t, err)
		require.NoError(p.t, firstError(d.SetResult([]byte("sent\x1b[2J\n2")), d.AckSync(ctx)))
		d, err = b.Get(ctx, "work")
		require.NoError(p.t, err)
		require.NoError(p.t, d.Reject("no\x1b[2J"))
		testenv.Until(p.t, func() bool { s, err := b.Status(ctx, "work", "bad"); return err == nil && len(s.Where) > 0 })
		d, err = b.Get(ctx, "work")
		require.NoError(p.t, err)
		require.NoError(p.t, firstError(d.SaveProgress(ctx, bourse.Progress{Done: 3, Total: 9, Checkpoint: []byte("row\x1b")}), d.Release(0)))
		testenv.Until(p.t, func() bool {
			s, err := b.Status(ctx, "work", "next")
			return err == nil && s.State == bourse.JobWaiting
		})
	})
}

func TestJobs(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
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

		require.Regexp(t, `progress +3/9\ncheckpoint +row\\x1b\n`, p.ok("status", "work", "next"))
		require.Contains(t, p.ok("browse", "work"), "ready 3/9")
		p.ok("status", "work", "good", "-wait", "1h")
		p.fails("the job is dead", "status", "work", "bad", "-wait", "1h")
		p.fails("the job is waiting", "status", "work", "last", "-wait", "1ms")

		require.Regexp(t, `bad +mail +dead +1 +rejected: no\\x1b\[2J\n.* good +mail +done +1 +sent\\x1b\[2J\\n2\n$`,
			p.ok("finished", "work"))
		require.Equal(t, []any{"sent\x1b[2J\n2"}, column(t, p.ok("finished", "work", "-state", "done", "-kind", "mail", "-json"), "result"))
		_, out, errs := p.run("", "finished", "work", "-limit", "1")
		require.NotContains(t, out, "good")
		require.Contains(t, errs, "there are more")
		p.fails("want one of", "finished", "work", "-state", "ready")
		p.fails("no list of finished jobs", "finished", "jobs")

		_, out, errs = p.run("", "publish", "work", "x", "-id", "last")
		require.Equal(t, "last\n", out)
		require.Contains(t, errs, "duplicate")
		p.ok("publish", "mail", "x", "-retries", "0", "-backoff", "1s,1m")
		m := p.messages("mail")[0]
		require.Equal(t, []any{bourse.NoRetry, []time.Duration{time.Second, time.Minute}}, []any{m.MaxRetries, m.Retry.Pauses})
		p.fails("pauses_ms", "publish", "mail", "x", "-backoff", "soon")

		p.fails("pass a filter", "abort", "work")
		p.fails("cannot be combined", "abort", "work", "next", "-dry-run")
		status, _, _ := p.run("", "abort", "work", "good")
		require.Equal(t, exitError, status)
		require.Equal(t, "1 message aborted\n", p.ok("abort", "work", "next"))
		require.Equal(t, "1 message aborted\n", p.ok("abort", "work", "-kind", "push"))
		require.Equal(t, []string{"last"}, p.ids("work"))
		require.Contains(t, p.ok("status", "work", "next"), "cancelled")
	})
}

// The wait takes more than one request, and the list more than one page.
func TestWaitAndPages(t *testing.T) {
	b, polls := opened(t, t.TempDir()), 0
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour, List: true}}))
	h := admin.Handler(b, admin.Options{BehindLogin: true})
	p := testBroker{t: t, b: b, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		if query.Has("wait_ms") {
			polls++
			if polls < 3 {
				query.Del("wait_ms") // the poll ends at once, as if its time were up
			} else {
				d, err := b.Get(ctx, "q")
				assert.NoError(t, firstError(err, d.SetResult([]byte("42")), d.Ack()))
			}
		} else if strings.HasSuffix(r.URL.Path, "/jobs") {
			query.Set("limit", "1")
		}
		r.URL.RawQuery = query.Encode()
		h.ServeHTTP(w, r)
	}))}
	p.ok("publish", "q", "x", "-id", "a")
	require.Equal(t, []any{"42"}, column(t, p.ok("status", "q", "a", "-wait", "1m", "-json"), "result"))
	p.ok("publish", "q", "x", "-id", "b")
	p.ok("abort", "q", "b")
	require.ElementsMatch(t, []any{"a", "b"}, column(t, p.ok("finished", "q", "-json"), "message_id"))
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
		testenv.Within("the start", func() { <-events })
		p.ok(append([]string{"abort", "mail"}, args...)...)
		testenv.Within("the abort", func() { require.ErrorIs(t, <-events, bourse.ErrAborted) })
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
