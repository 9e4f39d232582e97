package admin_test

// Goal: the API shows what Broker.Status knows of a job, and an abort stops the handler of exactly the job that was named. Method: real
// handlers, in this process and through a connection.

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/patience"
	"github.com/boursemq/bourse/remote"
)

var tracked = bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}}

// nearAndFar runs a test on a broker, and on a client of one.
func nearAndFar(t *testing.T, test func(*testing.T, *fixture), ds ...bourse.Declaration) {
	t.Run("local", func(t *testing.T) { test(t, newFixture(t, ds...)) })
	t.Run("remote", func(t *testing.T) { test(t, newFixture(t, ds...).dialled(remote.ServerOptions{})) })
}

func (f *fixture) take(queue string) *bourse.Delivery {
	f.t.Helper()
	d, err := f.b.Get(f.ctx, queue)
	require.NoError(f.t, err)
	return d
}

// finish acks the next message with a result.
func (f *fixture) finish(queue, result string) {
	f.t.Helper()
	d := f.take(queue)
	require.NoError(f.t, d.SetResult([]byte(result)))
	require.NoError(f.t, d.Ack())
}

func TestJobStatus(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.sendMany("q", 5, bourse.Message{})
		f.send("q", bourse.Message{ID: "..", Delay: time.Minute}, bourse.Message{ID: "a/b"})
		f.finish("q", `{"n":12345678901234567890}`)
		f.finish("q", "\xff")
		f.kill("q", 1, "<b>no</b>")
		f.take("q")
		f.ok("GET /queues/q/jobs/m0").has(t, `{"message_id":"m0","state":"done","attempt":1,"result":"{\"n\":12345678901234567890}"}`)
		f.ok("GET /queues/q/jobs/m1").has(t, `{"result":null,"result_base64":"/w=="}`)
		f.ok("GET /queues/q/jobs/m2").has(t, `{"state":"dead","reason":"rejected","note":"<b>no</b>","where":["bourse.parked"]}`)
		f.ok("GET /queues/q/jobs/m3").has(t, `{"state":"running","since":"2030-01-01T00:00:00Z"}`)
		f.ok("GET /queues/q/jobs/"+url.PathEscape("a/b")).has(t, `{"state":"waiting","place":2,"attempt":0}`)
		f.ok("GET /queues/-/jobs/-?name=q&job=..").has(t, `{"state":"waiting","due":"2030-01-01T00:01:00Z"}`)
		f.ok("POST /queues/q/jobs/m4/abort")
		f.ok("GET /queues/q/jobs/m4").has(t, `{"state":"cancelled"}`)

		f.fails("not_found", "", "POST /queues/q/jobs/m4/abort")
		f.fails("not_found", "", "GET /queues/q/jobs/m9")
		f.fails("invalid", "job", "GET /queues/q/jobs/-?job=")
		f.fails("invalid", "job", "POST /queues/q/jobs/-/abort?job=")
		f.fails("invalid", "job", "POST /queues/q/jobs/m3/abort?job=a")
		assert.Contains(t, f.fails("invalid", "status", "GET /queues/bourse.parked/jobs/m2").text("error.message"), "status.window_ms")
	}, tracked)
}

func TestAbortStopsTheHandler(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		ctx, stop := context.WithCancel(f.ctx)
		started, causes, ended := make(chan struct{}, 4), make(chan string, 4), make(chan error)
		go func() { // ends with ctx; the test waits for it
			ended <- f.b.Work(ctx, "q", func(ctx context.Context, d *bourse.Delivery) error {
				started <- struct{}{}
				<-ctx.Done()
				causes <- string(d.Body) + ": " + context.Cause(ctx).Error()
				return ctx.Err()
			}, bourse.WorkOptions{Concurrency: 4})
		}()
		job := func(id, body string) bourse.Message { return bourse.Message{ID: id, Body: []byte(body)} }
		f.send("q", job("twin", "older"), job("twin", "newer"), job("single", "third"), job("last", "fourth"))
		for range 4 {
			patience.Within("a handler", func() { <-started })
		}
		f.fails("invalid", "all", "POST /queues/q/abort")
		for _, c := range [][2]string{
			{"messages/1/abort", "older"}, {"abort?text=newer", "newer"}, {"jobs/single/abort", "third"}, {"abort?all=true", "fourth"},
		} {
			f.ok("POST /queues/q/" + c[0])
			patience.Within(c[0], func() { assert.Equal(t, c[1]+": "+bourse.ErrAborted.Error(), <-causes) })
		}
		stop()
		require.NoError(t, <-ended)
		assert.Empty(t, f.ids("q", ""))
	}, tracked)
}

func TestKinds(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	of := func(id, kind string) bourse.Message {
		return bourse.Message{ID: id, Headers: map[string]any{bourse.KindHeader: kind}}
	}
	f.send("q", of("a", "mail"), of("b", "mail.bulk"), of("c", "sms\xff"), bourse.Message{ID: "d"})
	assert.Equal(t, "mail mail.bulk sms\uFFFD <nil>", f.ok("GET /queues/q/messages").column("messages", "kind"))
	assert.Equal(t, "a", f.ids("q", "kind=mail"))
	assert.Equal(t, "b c", f.ids("q", "kind=mail.bulk&kind="+url.QueryEscape("sms\uFFFD")))
	f.fails("invalid", "kind", "POST /queues/q/cancel?kind=")
	f.ok("POST /queues/q/cancel?kind=mail").has(t, `{"done":1}`)
	assert.Equal(t, "b c d", f.ids("q", ""))
}

func TestShardOfAMessage(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.sendMany("s", 30, bourse.Message{})
		for _, path := range []string{"/queues/s/messages", "/queues/s/arrivals", "/queues/bourse.shard.s.1/messages"} {
			list := listAt(f.ok("GET "+path), "messages")
			require.NotEmpty(t, list)
			for _, m := range list {
				m := resolved(m)
				again := f.ok("GET /queues/" + m.text("shard") + "/messages/" + m.text("seq"))
				assert.Equal(t, []any{m["message_id"], m["shard"]}, []any{again["message_id"], again["shard"]}, path)
			}
		}
		f.sendMany("q", 1, bourse.Message{})
		f.ok("GET /queues/q/messages/1").has(t, `{"shard":null}`)
	}, tracked, bourse.Queue{Name: "s", Shards: 3})
}
