package admin_test

// Goal: the API shows what Broker.Status knows of a job, and an abort stops the handler of exactly the job that was named. Method: real
// handlers, in this process and through a connection.

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

var tracked = bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour, List: true}}

// nearAndFar runs a test on a broker, and on a client of one.
func nearAndFar(t *testing.T, test func(*testing.T, *fixture), ds ...bourse.Declaration) {
	t.Run("local", func(t *testing.T) { test(t, newFixture(t, ds...)) })
	t.Run("remote", func(t *testing.T) {
		testenv.SkipUnlessSampled(t, 3)
		test(t, newFixture(t, ds...).dialled(remote.ServerOptions{}))
	})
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
	require.NoError(f.t, d.AckSync(f.ctx))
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
		f.send("q", job("same", "older"), job("same", "newer"), job("single", "third"), job("last", "fourth"))
		for range 4 {
			testenv.Within("a handler", func() { <-started })
		}
		f.fails("invalid", "all", "POST /queues/q/abort")
		for _, c := range [][2]string{
			{"messages/1/abort", "older"}, {"abort?text=newer", "newer"}, {"jobs/single/abort", "third"}, {"abort?all=true", "fourth"},
		} {
			f.ok("POST /queues/q/" + c[0])
			testenv.Within(c[0], func() { assert.Equal(t, c[1]+": "+bourse.ErrAborted.Error(), <-causes) })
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

func TestFinishedJobs(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		for i, kind := range []string{"mail", "sms", "mail", "mail"} {
			f.send("q", bourse.Message{ID: fmt.Sprint("m", i), Headers: map[string]any{bourse.KindHeader: kind}})
		}
		for _, end := range []func(){
			func() { f.finish("q", "1") }, func() { f.finish("q", "2") }, func() { f.kill("q", 1, "no") },
			func() { f.ok("POST /queues/q/jobs/m3/abort") },
		} {
			end()
			f.clock.Advance(time.Second)
		}
		for query, want := range map[string]string{"": "m3 m2 m1 m0", "state=done": "m1 m0", "kind=mail&state=done": "m0", "kind=x": ""} {
			assert.Equal(t, want, f.ok("GET /queues/q/jobs?"+query).column("jobs", "message_id"), query)
		}
		page := f.ok("GET /queues/q/jobs?limit=2")
		page.has(t, `{"jobs.0.state":"cancelled","jobs.1.note":"no","jobs.2":null}`)
		f.ok("GET /queues/q/jobs?after="+page.text("next")).has(t, `{"jobs.0.kind":"sms","jobs.0.result":"2","jobs.2":null,"next":null}`)
		for query, field := range map[string]string{
			"state=running": "state", "state=done&state=dead": "state", "state=": "state", "kind=a&kind=b": "kind", "kind=": "kind",
			"after=x": "after", "limit=1001": "limit",
		} {
			f.fails("invalid", field, "GET /queues/q/jobs?"+query)
		}
		f.fails("invalid", "status.list", "GET /queues/bourse.parked/jobs")
	}, tracked)
}

func TestProgress(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.sendMany("q", 2, bourse.Message{})
		require.NoError(t, f.take("q").SaveProgress(f.ctx, bourse.Progress{Done: 3, Total: 10, Checkpoint: []byte("row 3")}))
		f.ok("GET /queues/q/jobs/m0").has(t, `{"progress":{"done":3,"total":10,"checkpoint":"row 3"}}`)
		f.ok("GET /queues/q/messages").has(t, `{"messages.0.progress":null,"messages.1.progress.done":3}`)
		require.NoError(t, f.take("q").SaveProgress(f.ctx, bourse.Progress{Checkpoint: []byte{0xff}}))
		f.ok("GET /queues/q/messages/2").has(t, `{"progress":{"done":0,"checkpoint_base64":"/w=="}}`)
	}, tracked)
}

func TestWaitForAJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, tracked)
		blocked := func() bool { synctest.Wait(); return true }
		f.sendMany("q", 2, bourse.Message{})
		done, late := f.later("GET /queues/q/jobs/m0?wait_ms=50s", blocked), f.later("GET /queues/q/jobs/m1?wait_ms=50s", blocked)
		f.clock.Advance(49 * time.Second)
		f.finish("q", "42")
		done().has(t, `{"state":"done","result":"42"}`)
		f.take("q")
		f.clock.Advance(time.Second)
		late().has(t, `{"state":"running"}`)
		f.fails("not_found", "", "GET /queues/q/jobs/other?wait_ms=1s")
		f.fails("invalid", "wait_ms", "GET /queues/q/jobs/m1?wait_ms=51s")
		f.fails("invalid", "wait_ms", "GET /queues/q/jobs/m1?wait_ms=soon")
	})
}

func TestPublishReportsDuplicates(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		for i, path := range []string{"/queues/q/messages", "/publish"} {
			line := fmt.Sprintf(`POST %s {"routing_key":"q","message_id":"m%d"}`, path, i)
			f.ok(line).has(t, `{"duplicate":false}`)
			f.ok(line).has(t, fmt.Sprintf(`{"duplicate":true,"message_id":"m%d"}`, i))
		}
		made := f.ok(`POST /publish {"routing_key":"q"}`).text("message_id")
		assert.Equal(t, "m0 m1 "+made, f.ids("q", ""))
	}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{UntilStarted: true}})
}

func TestRetriesOfOneJob(t *testing.T) {
	f := newFixture(t, tracked)
	f.ok(`POST /queues/q/messages {"message_id":"once","max_retries":0}`)
	f.ok(`POST /queues/q/messages {"message_id":"slow","max_retries":3,"retry":{"min_ms":"10m"}}`)
	f.ok("GET /queues/q/messages").has(t, `{"messages.0.max_retries":0,"messages.0.retry":null,"messages.1.retry.min_ms":600000}`)
	require.NoError(t, f.take("q").Nack())
	require.NoError(t, f.take("q").Nack())
	f.clock.Advance(0) // until the nacks are applied
	f.ok("GET /queues/q/jobs/once").has(t, `{"state":"dead","reason":"delivery_limit"}`)
	f.ok("GET /queues/q/jobs/slow").has(t, `{"state":"waiting","due":"2030-01-01T00:10:00Z"}`)
	f.fails("invalid", "max_retries", `POST /queues/q/messages {"max_retries":-2}`)
	f.fails("invalid", "retry.at_tail", `POST /queues/q/messages {"retry":{"at_tail":true}}`)
	f.fails("invalid", "retry.min_ms", `POST /queues/q/messages {"retry":{"min_ms":5,"max_ms":1}}`)
	f.ok(`PUT /schedules/s {"every_ms":"1h","message":{"routing_key":"q","max_retries":2,"retry":{"pauses_ms":[5]}}}`)
	assert.Contains(t, f.serve("GET /schedules/s").Body.String(), `"max_retries":2,"retry":{"pauses_ms":[5]`)
}

func TestSettingsForJobs(t *testing.T) {
	const settings = `{"concurrency":4,"backoff_frees_group":true,"group_rate":{"deliveries":5,"per_ms":1000,"burst":2},
		"dedup":{"until_started":true,"on_duplicate":"debounce","max_ids":100},"status":{"window_ms":1000,"max_bytes":65536,"list":true}}`
	f, other := newFixture(t), newFixture(t)
	f.ok("PUT /queues/q "+settings).has(t, settings)
	q, _ := inspect.Queue(t, f.b, "q")
	assert.Equal(t, []any{4, true, 5, true, bourse.DebounceWaiting, true},
		[]any{q.Concurrency, q.BackoffFreesGroup, q.GroupRate.Deliveries, q.Dedup.UntilStarted, q.Dedup.OnDuplicate, q.Status.List})

	var file bytes.Buffer
	omitted, err := admin.WriteDefinitions(&file, "", q)
	require.NoError(t, err)
	for _, field := range []string{"Concurrency", "GroupRate", "BackoffFreesGroup", "Dedup"} {
		assert.Contains(t, fmt.Sprint(omitted), field)
	}
	other.ok("POST /definitions " + file.String())
	assert.Equal(t, f.ok("GET /queues/q")["settings"], other.ok("GET /queues/q")["settings"])

	f.fails("precondition", "concurrency", "PUT /queues/q "+strings.Replace(settings, ":4", ":5", 1))
	f.ok(`PATCH /queues/q {"concurrency":null,"group_rate":{"deliveries":9}}`).has(t,
		`{"concurrency":null,"group_rate.deliveries":9,"group_rate.per_ms":1000,"backoff_frees_group":true}`)
	f.fails("invalid", "concurrency", `PATCH /queues/q {"concurrency":-2}`)
}
