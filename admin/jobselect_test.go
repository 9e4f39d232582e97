package admin_test

// Goal: one search finds a job by any text, and an action on its matches changes exactly the jobs that were counted. Method: jobs in
// every state, in this process and through a connection.

import (
	"context"
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/ordertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

// jobsInEveryState has one job for each state in the queue "mail", named after that state. Each has the address ann@example.com.
func jobsInEveryState(t *testing.T) *fixture {
	f := newFixture(t, bourse.JobQueue("mail"), bourse.JobQueue("sms"))
	send := func(id string, delay time.Duration) {
		body := []byte(`{"To":"Ann\u0040example.com","Job":"<` + id + `>"}`)
		f.send("mail", bourse.Message{ID: id, Body: body, Delay: delay, Headers: map[string]any{"job": id}})
	}
	send("done", 0)
	f.finish("mail", "sent")
	send("dead", 0)
	f.kill("mail", 1, "No such mailbox")
	send("retrying", 0)
	require.NoError(t, f.take("mail").NackAfter(time.Hour))
	send("running", 0)
	f.take("mail")
	send("scheduled", 2*time.Hour)
	send("waiting", 0)
	kind := map[string]any{"bourse.kind": "LoginCode"}
	f.send("sms", bourse.Message{ID: "other", Body: []byte("Plain Text"), Delay: time.Hour, Headers: kind})
	return f
}

func (f *fixture) through(b backend.Backend) *fixture {
	parts := backend.PartsOf(f.b)
	return f.on(backend.NewBroker(b, parts.Clock, parts.Log).(*bourse.Broker))
}

// selectJobs counts as a client does. It returns the count, and a function that performs the action and returns how many jobs it changed.
func (f *fixture) selectJobs(action, query string) (jobs int, perform func() (done int)) {
	f.t.Helper()
	var requests []string
	for after := ""; ; {
		page := f.ok("GET /job-records?select=" + action + "&" + query + after)
		jobs += int(page.at("selected.jobs").(float64))
		for _, e := range page.at("selected.parts").([]any) {
			part := object(e.(map[string]any))
			params := url.Values{"name": {part.text("queue")}}
			for _, state := range listAt(part, "state") {
				params.Add("state", state.(string))
			}
			requests = append(requests, fmt.Sprintf(`POST /queues/-/%s?%s {"selections":[%q]}`, action, params.Encode(), part.text("selection")))
		}
		if page.at("next") == nil {
			break
		}
		after = "&after=" + page.text("next")
	}
	return jobs, func() (done int) {
		for _, request := range requests {
			done += int(f.ok(request).at("done").(float64))
		}
		return done
	}
}

func TestListCountAndSelectionAgree(t *testing.T) {
	const mail = "dead waiting retrying scheduled running done"
	far := jobsInEveryState(t)
	for where, f := range map[string]*fixture{"local": far, "remote": far.dialled(remote.ServerOptions{})} {
		for query, want := range map[string]string{
			"q=ann@EXAMPLE.com": mail, "q=+ann@example.com%0A": mail, "q=bob@example.com": "", "q=OTHER": "other", "q=othe": "",
			"q=such+MAILBOX": "dead", "q=plain+text": "other", "q=job": "", "q=<run": "running", "q=<done&state=dead": "",
			"q=LoginCode": "other", "q=login": "other", "q=bourse.kind": "",
			"text=othe": "other", "header=job=done": "done", "header=job&header=job=dead": "dead", "routing_key=sms": "other",
			"died_in=mail": "dead", "reason=rejected": "dead", "note=No+such+mailbox": "dead", "note=": "", "dying=true": "",
			"dying=false&queue=sms": "other", "min_age_ms=1s": "", "max_age_ms=1s&q=ann": mail, "shard=x": "",
			"waiting=retrying": "retrying", "waiting=scheduled&waiting=released": "scheduled other",
		} {
			assert.Equal(t, want, f.records(query), "%s: %s", where, query)
			counted := 0.0
			for _, figure := range listAt(f.ok("GET /job-records?count=true&"+query), "figures") {
				counted += figure.(map[string]any)["jobs"].(float64)
			}
			assert.EqualValues(t, len(strings.Fields(want)), counted, "%s: %s", where, query)
			selected, _ := f.selectJobs("cancel", query)
			assert.Len(t, strings.Fields(strings.ReplaceAll(want, "done", "")), selected, "%s: %s", where, query)
		}
	}
	for _, query := range []string{
		"q=", "q=+", "q=" + strings.Repeat("x", 1025), "select=true", "select=cancel&count=true", "select=cancel&limit=1", "text=", "waiting=x",
	} {
		param, _, _ := strings.Cut(query, "=")
		far.fails("invalid", param, "GET /job-records?"+query)
	}
}

func TestPagesOfAFilterThatTheHandlerApplies(t *testing.T) {
	q := bourse.JobQueue("q")
	q.Shards = 2
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.sendMany("q", 40, bourse.Message{})
		for range 20 {
			f.finish("q", "")
		}
		var found []string
		for after := ""; ; {
			page := f.ok("GET /job-records?header=even=true&limit=3" + after)
			ids := strings.Fields(page.column("jobs", "message_id"))
			require.LessOrEqual(t, len(ids), 3)
			found = append(found, ids...)
			if page.at("next") == nil {
				break
			}
			after = "&after=" + page.text("next")
		}
		var want []string
		for i := 0; i < 40; i += 2 {
			want = append(want, fmt.Sprint("m", i))
		}
		require.ElementsMatch(t, want, found)
		f.fails("invalid", "after", "GET /job-records?select=cancel&after="+f.ok("GET /job-records?state=done&limit=1").text("next"))
	}, q)
}

func TestSelectionOfOneShard(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.sendMany("q", 20, bourse.Message{})
		shard := f.ok("GET /job-records").text("jobs.19.shard")
		inShard := f.stats(shard).Ready
		require.Less(t, inShard, 20)
		jobs, perform := f.selectJobs("cancel", "queue=q&shard="+url.QueryEscape(shard))
		require.Equal(t, inShard, jobs)
		require.Equal(t, inShard, perform())
		require.Zero(t, f.stats(shard).Ready, "the other shard has the same sequence numbers")
		require.Equal(t, 20-inShard, f.stats("q").Ready)
	}, bourse.Queue{Name: "q", Shards: 2})
}

func TestEachActionOnASearch(t *testing.T) {
	const rest = "other:scheduled"
	for action, want := range map[string]struct{ applies, after string }{
		"promote": {"retrying scheduled", "dead:dead waiting:waiting retrying:waiting scheduled:waiting running:running " + rest},
		"replay":  {"dead", "waiting:waiting dead:waiting retrying:retrying scheduled:scheduled running:running " + rest},
		"cancel":  {"dead waiting retrying scheduled running", rest},
		"abort":   {"dead waiting retrying scheduled running", rest},
	} {
		for _, way := range []string{"all", "all through a connection", "ticked"} {
			t.Run(action+"/"+way, func(t *testing.T) {
				f := jobsInEveryState(t)
				if way == "all through a connection" {
					f = f.dialled(remote.ServerOptions{})
				}
				applies := strings.Fields(want.applies)
				if way == "ticked" {
					var offered []string
					for _, e := range listAt(f.ok("GET /job-records?q=ann"), "jobs") {
						if j := object(e.(map[string]any)); strings.Contains(j.text("actions"), action) {
							offered = append(offered, j.text("message_id"))
							f.ok(fmt.Sprintf(`POST /queues/%s/%s {"selections":[%q]}`, j.text("queue"), action, j.text("selection"))).
								has(t, `{"matched":1,"done":1}`)
						}
					}
					require.Equal(t, applies, offered)
				} else {
					jobs, perform := f.selectJobs(action, "q=ann")
					require.Len(t, applies, jobs)
					require.Equal(t, jobs, perform())
				}
				var states []string
				for _, e := range listAt(f.ok("GET /job-records"), "jobs") {
					if j := object(e.(map[string]any)); j.at("finished") == false {
						states = append(states, j.text("message_id")+":"+j.text("state"))
					}
				}
				require.ElementsMatch(t, strings.Fields(want.after), states)
			})
		}
	}
}

func TestAnActionOnASearchSparesWhatWasNotCounted(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.send("q", bourse.Message{ID: "starts"}, bourse.Message{ID: "stays"})
		jobs, cancel := f.selectJobs("cancel", "state=waiting")
		require.Equal(t, 2, jobs)
		f.take("q")
		f.send("q", bourse.Message{ID: "later"})
		require.Equal(t, 1, cancel())
		require.Equal(t, "later starts", f.ids("q", ""))
	}, bourse.Queue{Name: "q"})
}

// costlyJobs makes each job count as a thousand, so that a request cannot examine all of a short backlog.
type costlyJobs struct{ backend.Backend }

func (c costlyJobs) SearchJobs(ctx context.Context, s backend.JobSearch) (backend.FoundJobs, error) {
	found, err := c.Backend.SearchJobs(ctx, s)
	found.Scanned *= 1000
	return found, err
}

func TestSelectionOfALongBacklog(t *testing.T) {
	const jobs = 1500
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", jobs, bourse.Message{Delay: time.Hour})
	f = f.through(costlyJobs{backend.PartsOf(f.b).Backend})
	require.NotNil(t, f.ok("GET /job-records?select=promote").at("next"))
	selected, promote := f.selectJobs("promote", "")
	require.Equal(t, jobs, selected)
	require.Equal(t, jobs, promote())
}

func TestSelectionsNeedTheRightToConsume(t *testing.T) {
	far := jobsInEveryState(t)
	viewer := far.withView(admin.View{Reads: func(queue string) bool { return queue == "sms" }})
	client := far.dialled(remote.ServerOptions{Authorize: func(a remote.Access) bool {
		return a.Action == remote.Connect || a.Action == remote.Consume && a.Queue == "sms"
	}})
	for _, f := range []*fixture{viewer, client} {
		f.ok("GET /job-records?select=cancel").has(t, `{"selected.jobs":1,"selected.parts.0.queue":"sms","selected.parts.1":null}`)
		f.ok("GET /job-records?select=cancel&q=ann").has(t, `{"selected":{"jobs":0,"states":{},"parts":[]}}`)
		f.fails("denied", "", "GET /job-records?select=cancel&queue=mail")
	}
}

func TestSelectionsOfDurableJobs(t *testing.T) {
	withOrders(t, func(t *testing.T, f *fixture) {
		f.ok("GET /job-records?select=promote").has(t, `{"selected.jobs":2,"selected.awaiting":1,"selected.suspended":1}`)
		f.ok("GET /job-records?select=cancel&waiting=suspended").has(t, `{"selected.jobs":2,"selected.suspended":2}`)
		f.ok("GET /job-records?id="+url.QueryEscape(ordertest.Awaiting)).has(t,
			`{"jobs.0.actions":["cancel","abort"],"jobs.0.waiting":"suspended"}`)
	})
}

func TestSelectionsWarnOfFlows(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.killFlow(flow.Flow{ID: "order"}, 2)
		f.ok("POST /flows/order/cancel")
		f.startFlow(flow.Flow{ID: "chain", Steps: flow.Chain(flow.NewStep("a", work, 1), flow.NewStep("b", work, 2))})
		f.untilReady("q", 1)
		f.ok("GET /job-records").has(t, `{"jobs.0.orphan":"cancelled","jobs.2.orphan":null}`)
		f.ok("GET /job-records?select=replay").has(t, `{"selected.orphans.orphans":2,"selected.orphans.flows.0.id":"order"}`)
		f.ok("GET /job-records?select=cancel").has(t, `{"selected.impact.flows.0.id":"chain","selected.impact.flows.0.effect":"fails"}`)
		f.withView(admin.View{Reads: func(string) bool { return true }}).ok("GET /job-records?select=cancel").
			has(t, `{"selected.jobs":3,"selected.impact":null}`)
	}, bourse.Queue{Name: "q"})
}

func TestSearchOfALargeJobTakesLittleMemory(t *testing.T) {
	testenv.NotQuick(t)
	f := newFixture(t, bourse.JobQueue("q"))
	body := []byte(`{"Rows":[` + strings.Repeat(`{"a":1},`, 15<<20/8) + `{"a":"Ann"}]}`)
	f.send("q", bourse.Message{ID: "large", Body: body})
	for _, query := range []string{"arg=Rows.a=Ann", "q=ann"} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.Equal(t, "large", f.records(query))
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(2*len(body)+1<<20), query)
	}
}

func TestDeadLettersDoNotWait(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "r", DeadLetter: bourse.DeadLetter{RoutingKey: "dlq"}},
		bourse.Queue{Name: "dlq"})
	for _, queue := range []string{"q", "r"} {
		f.sendMany(queue, 3, bourse.Message{})
		f.kill(queue, 2, "no")
	}
	f.clock.Advance(5 * time.Second)
	f.ok("GET /overview").has(t, `{"messages.ready":6,"messages.waiting":2,"dead_letters":4,"history.ready":[6],"history.waiting":[2]}`)
}
