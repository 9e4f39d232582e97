package cli

// Goal: bourse jobs changes the jobs that it has counted and no others, and only after a confirmation.

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestActionsOnJobs(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			for id, to := range map[string]string{"a": "Ann", "b": "bob", "c": "cat"} {
				_, err := b.Enqueue(ctx, "mail", bourse.Message{ID: id, Body: []byte(`{"To":"` + to + `@example.com"}`), Delay: time.Hour})
				require.NoError(t, err)
			}
		})
		inState := func(state string) []any {
			return column(t, p.ok("jobs", "-json", "-queue", "mail", "-state", state), "message_id")
		}
		require.Equal(t, []any{"a"}, column(t, p.ok("jobs", "-json", "-search", "ann@example.com"), "message_id"))
		require.Contains(t, p.ok("top", "-count", "1"), "2 ready, 0 unacked, 4 delayed, 1 dead letter")
		for args, why := range map[string]string{
			"-search example -run":          "3 jobs would be made ready to run (3 scheduled)\nbourse: jobs: nothing was changed; pass -yes",
			"-cancel -yes":                  "or -all",
			"-cancel -yes -all a":           "-all cannot be combined",
			"-cancel -yes -run a":           "-run cannot be combined with -cancel",
			"-cancel -yes -limit 1 -all":    "-limit cannot be combined",
			"-run -yes -rate 5 a":           "need -replay",
			"-yes a":                        "need an action",
			"a b":                           "several IDs need an action",
			"-cancel -yes a none":           "no job with the ID none matches; nothing was changed",
			"-run -yes a bad":               "the job bad is dead, and -run is for scheduled and retrying jobs that await no signal; use -replay",
			"-replay -yes a":                "use -run",
			"-cancel -yes -queue nowhere a": "not found",
		} {
			p.fails(why, append([]string{"jobs"}, strings.Fields(args)...)...)
		}
		require.Len(t, inState("scheduled"), 3)

		require.Equal(t, "0 jobs replayed\n", p.ok("jobs", "-search", "example", "-replay"))
		require.Equal(t, "1 job made ready to run\n", p.ok("jobs", "-search", "ANN@", "-run", "-yes"))
		require.Equal(t, "1 job replayed\n", p.ok("jobs", "-queue", "mail", "-replay", "-rate", "100", "-yes"))
		require.Equal(t, []any{"a", "bad"}, inState("waiting"))
		require.Equal(t, "2 jobs cancelled\n", p.ok("jobs", "-cancel", "-yes", "a", "b", "a"))
		require.Equal(t, []string{"bad", "c"}, p.ids("mail"))
		require.Equal(t, []any{5.0}, column(t, p.ok("jobs", "-abort", "-all", "-yes", "-json"), "done"))
		require.Empty(t, p.ids("jobs"))
	})
}

func TestAbortFindsADeadLetter(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.ok("abort", "mail", "bad")
		require.Empty(t, p.ids(bourse.ParkingQueue))
	})
}

func TestAnActionWithoutAnAnswerPrintsNoCount(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			handler := admin.Handler(b, admin.Options{BehindLogin: true})
			at := served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost {
					handler.ServeHTTP(httptest.NewRecorder(), r)
					panic(http.ErrAbortHandler)
				}
				handler.ServeHTTP(w, r)
			}))
			var out, errs bytes.Buffer
			require.Equal(t, exitError, run([]string{"-at", at, "jobs", "-replay", "-yes", "bad"}, &out, &errs))
			require.Empty(t, out.String())
			require.Contains(t, errs.String(), "may have taken effect")
		})
		require.Equal(t, []string{"bad"}, p.ids("mail"))
	})
}

// onWrite calls a function before each write.
type onWrite func()

func (f onWrite) Write(text []byte) (int, error) {
	f()
	return len(text), nil
}

func TestJobsThatArriveAfterTheCountAreSpared(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		arrive := onWrite(func() {
			p.with(func(b *bourse.Broker) {
				require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "jobs", ID: "later"}))
			})
		})
		var out bytes.Buffer
		require.Equal(t, exitOK, runOn(console{ctx, nil, &out, arrive}, p.args([]string{"jobs", "-queue", "jobs", "-cancel", "-yes"})))
		require.Equal(t, "3 jobs cancelled\n", out.String())
		require.Equal(t, []string{"later"}, p.ids("jobs"))
	})
}

func TestActionsOnJobsWarnOfFlows(t *testing.T) {
	p := running(t, filled(t))
	kind := bourse.Kind[int]{Name: "send", Queue: "mail"}
	_, err := flow.Start(ctx, p.b, flow.Flow{ID: "f", Steps: flow.Chain(flow.NewStep("1", kind, 1), flow.NewStep("2", kind, 2))})
	require.NoError(t, err)
	testenv.Until(t, func() bool { return len(p.ids("mail")) == 1 })
	p.fails(`warning: This makes the flow "f" fail, and cancels the steps that depend`, "jobs", "-kind", "send", "-cancel")

	d, err := p.b.Get(ctx, "mail")
	require.NoError(t, err)
	require.NoError(t, d.Reject("no"))
	testenv.Until(t, func() bool { return len(p.ids(bourse.ParkingQueue)) == 2 })
	p.ok("cancel-flow", "f")
	p.fails("1 dead letter that no flow waits for", "jobs", "-all", "-replay")
	require.Equal(t, "1 job replayed, 1 orphan left out\n", p.ok("jobs", "-all", "-replay", "-yes"))
}

func TestPublishWarnsOfArgumentsThatAreNotJSON(t *testing.T) {
	p := running(t, filled(t))
	for body, why := range map[string]string{
		"\ufeff{}": "not JSON: it begins with a byte order mark", "\xff\xfe{\x00}\x00": "byte order mark of UTF-16",
		"{To:1}": "at byte 2", "{}\n{}": "after top-level value", " ": "it is empty", "\"Zo\xeb\"": "not UTF-8", "{}\r\n": "",
	} {
		status, _, errs := p.run(body, "publish", "-kind", "k", "mail")
		require.Equal(t, exitOK, status)
		require.Contains(t, errs, why)
		require.Equal(t, why == "", errs == "", errs)
		all := p.messages("mail")
		require.Equal(t, body, string(all[len(all)-1].Body))

		_, _, errs = p.run(body, "publish", "mail")
		require.Empty(t, errs)
	}
}
