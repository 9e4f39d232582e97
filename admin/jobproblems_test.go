package admin_test

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
)

func TestFailingQueueIsShown(t *testing.T) {
	f := newFixture(t, bourse.JobQueue("mail"), bourse.JobQueue("other"))
	f.sendMany("mail", 4, bourse.Message{})
	f.send("mail", bourse.Message{Delay: 72 * time.Hour})
	f.send("other", bourse.Message{Delay: 5 * time.Minute})
	for range 4 {
		d, err := f.b.Get(f.ctx, "mail")
		require.NoError(t, err)
		require.NoError(t, d.NackAfter(time.Hour))
	}
	f.clock.Advance(5*time.Minute + time.Second)
	f.ok("GET /overview").has(t, `{"problems.0.kind": "jobs_failing", "problems.0.severity": "error", "problems.0.queue": "mail",
		"problems.0.count": 4, "problems.0.age_ms": 301000, "problem_counts.jobs_failing": 1, "problems.1.age_ms": 1000,
		"messages.delayed": 5, "messages.retrying": 4, "oldest.age_ms": 301000, "lag.queue": "other", "lag.age_ms": 1000}`)
	f.ok("GET /queues?problem=jobs_failing").has(t, `{"total": 1, "queues.0.name": "mail", "queues.0.retrying": 4}`)
	f.ok("GET /queues?sort=lag").has(t, `{"queues.0.name": "other", "queues.0.lag_ms": 1000, "queues.0.oldest_ms": 301000}`)
	f.ok("GET /queues/mail").has(t, `{"queue.problems": ["jobs_failing"], "job_problems.0.count": 4}`)
	admintest.Scrape(t, admin.Metrics(f.b)).Has(t, map[string]float64{
		`job_problems{queue="mail",reason="jobs_failing"}`: 1, `queue_messages_retrying{queue="mail"}`: 4,
		`queue_lag_seconds{queue="other"}`: 1, `queue_oldest_message_age_seconds{queue="other"}`: 301,
	})
}

func problemsIn(t *testing.T, view admin.View, all ...bourse.JobProblem) (o object) {
	stats := bourse.Stats{Queues: []bourse.QueueStats{{Name: "q"}}, JobProblems: all}
	encoded, err := json.Marshal(admin.ProblemsResponse(newFixture(t).b, stats, view))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(encoded, &o))
	return o
}

func TestEachReasonIsAKindOfProblem(t *testing.T) {
	var all []bourse.JobProblem
	for _, reason := range []string{
		"option_ignored", "job_returning", "group_blocked", "worker_failing", "crash_suspect", "handler_stuck", "unknown_kind",
		"jobs_failing", "no_worker", "of_a_later_release",
	} {
		all = append(all, bourse.JobProblem{Reason: reason, Queue: "q"})
	}
	o := problemsIn(t, admin.View{}, all...)
	require.Equal(t,
		"jobs_failing unknown_kind handler_stuck crash_suspect worker_failing group_blocked no_worker job_returning option_ignored",
		o.column("problems", "kind"))
	require.Equal(t, "error error error error error error error warning warning", o.column("problems", "severity"))
}

func TestOneCauseIsListedOnce(t *testing.T) {
	o := problemsIn(t, admin.View{},
		bourse.JobProblem{Reason: "jobs_failing", Queue: "q"}, bourse.JobProblem{Reason: "jobs_failing", Queue: "q", Kind: "mail"},
		bourse.JobProblem{Reason: "job_returning", Queue: "q"}, bourse.JobProblem{Reason: "unknown_kind", Queue: "q", Kind: "old"})
	require.Equal(t, "mail old", o.column("problems", "job_kind"))
}

func TestViewHidesTheDetailsOfProblems(t *testing.T) {
	p := bourse.JobProblem{Reason: "group_blocked", Queue: "q", Worker: "w", Job: "j", Group: "g", Detail: "no\nway"}
	open := problemsIn(t, admin.View{}, p)
	open.has(t, `{"problems.0.worker": "w", "problems.0.job": "j", "problems.0.group_id": "g"}`)
	require.Contains(t, open.text("problems.0.text"), `failing job (worker "w", group "g", job "j"): "no\nway". Fix`)
	hidden := problemsIn(t, admin.View{User: "ann", Reads: func(string) bool { return false }}, p)
	hidden.has(t, `{"problems.0.worker": null, "problems.0.job": null, "problems.0.group_id": null}`)
	require.Contains(t, hidden.text("problems.0.text"),
		`failing job (group "(withheld by bourse)", job "(withheld by bourse)"): "(withheld by bourse)". Fix`)
}

func TestErrorsThatDifferInNumbersAreOneCause(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	notes := []string{
		"order 17: dial 10.0.0.1:25 for ann@example.com: timeout after 1.5s",
		"order 2041: dial 10.0.12.7:587 for bob@example.org: timeout after 800ms",
		"order 3: dial 10.0.0.1:25 for eve@example.com: timeout after 12µs",
		"no user id=550e8400-e29b-41d4-a716-446655440000", "no user id=deadbeef",
		"no invoice 7",
	}
	f.sendMany("q", len(notes), bourse.Message{})
	for _, note := range notes {
		f.kill("q", 1, note)
	}
	const cause = "order *: dial *:* for *: timeout after *"
	f.ok("GET /queues/bourse.parked/summary").has(t, `{"deaths.0.note": "`+cause+`", "deaths.0.count": 3,
		"deaths.1.note": "no user id=*", "deaths.1.count": 2, "deaths.2.note": "no invoice 7", "deaths.3": null}`)
	f.ok("GET /queues/bourse.parked/summary?note="+url.QueryEscape(notes[0])).has(t, `{"matched": 1}`)
	f.ok("POST /queues/bourse.parked/replay?note="+url.QueryEscape(cause)).has(t, `{"done": 3}`)
}

func TestErrorsThatWereCutAreOneCause(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", 2, bourse.Message{})
	for _, id := range []string{"7", "123456"} {
		long := "send mail " + id + ": " + strings.Repeat("try the next relay: ", 30) + "user " + id + ": the mailbox is full"
		f.kill("q", 1, long[:120]+"..."+long[len(long)-132:])
	}
	f.ok("GET /queues/bourse.parked/summary").has(t, `{"deaths.0.count": 2}`)
}

func TestAStalledOutboxNeedsNoQueue(t *testing.T) {
	p := bourse.JobProblem{Reason: "outbox_stalled", Queue: "missing", Detail: "table t: why", Count: 3}
	open := problemsIn(t, admin.View{}, p)
	open.has(t, `{"problems.0.kind": "outbox_stalled", "problems.0.severity": "error", "problems.0.count": 3}`)
	require.Contains(t, open.text("problems.0.text"), `for "missing": "table t: why". Run`)
	hidden := problemsIn(t, admin.View{User: "ann", Reads: func(string) bool { return false }}, p)
	require.NotContains(t, hidden.text("problems.0.text"), "why")
}
