package jobhealth

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

func newMonitor(t *testing.T) (*Monitor, *clock.Manual) {
	manual := clock.NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	m := New(Env{Clock: clock.New(manual, nil), Log: slog.New(slog.DiscardHandler), Settings: func() func(string) (model.QueueDef, bool) {
		return func(string) (def model.QueueDef, ok bool) {
			def.Priorities = 2
			return def, true
		}
	}})
	t.Cleanup(m.Close)
	return m, manual
}

func TestHealthyJobsAllocateNothing(t *testing.T) {
	m, _ := newMonitor(t)
	m.Failed(Job{Queue: "q", Kind: "k", ID: "bad", Attempt: 1, Round: 1}, "no luck", time.Second)
	require.Zero(t, testing.AllocsPerRun(100, func() {
		m.Succeeded(Job{Queue: "q", Kind: "k", ID: "good", Attempt: 1, Round: 1})
		m.Succeeded(Job{Queue: "q", Kind: "other", ID: "good", Attempt: 1, Round: 1})
		m.Published("q", "k", Priority)
	}))
}

func TestTableIsBoundedAndEmpties(t *testing.T) {
	m, manual := newMonitor(t)
	for i := range maxKinds + 10 {
		m.Failed(Job{Queue: "q", Kind: fmt.Sprint(i), Attempt: 1}, "no luck", time.Second)
	}
	require.Len(t, *m.kinds.Load(), maxKinds)
	manual.Advance(memory)
	require.Empty(t, *m.kinds.Load())
	require.Empty(t, manual.Timers())
}

func TestOutageShowsAfterALongHistoryOfSuccesses(t *testing.T) {
	m, manual := newMonitor(t)
	m.Failed(Job{Queue: "q", Kind: "k", ID: "once", Attempt: 1}, "no luck", time.Second)
	for range 20 {
		for range 1000 {
			m.Succeeded(Job{Queue: "q", Kind: "k", Attempt: 1})
		}
		manual.Advance(time.Minute)
	}
	for i := range 4 {
		for n := range 1000 {
			m.Failed(Job{Queue: "q", Kind: "k", ID: fmt.Sprint(i, n), Attempt: 1}, "no luck", time.Second)
		}
		manual.Advance(30 * time.Second)
	}
	require.Len(t, m.Shared(), 1)
}

func TestJobsThatSucceedInAnotherProcessAreNoProblem(t *testing.T) {
	for _, burst := range []int{1, 100} {
		m, manual := newMonitor(t)
		rnd := rand.New(rand.NewPCG(1, 1))
		for round := range 300 {
			var retries []Job
			for n := range burst {
				j := Job{Queue: "q", Kind: "k", ID: fmt.Sprint(round, "/", n), Attempt: 1}
				switch rnd.IntN(4) { // this is one of four processes
				case 0:
					m.Failed(j, "no luck", time.Second)
				case 1:
					j.Attempt = 2
					retries = append(retries, j)
				}
			}
			for _, j := range retries {
				m.Succeeded(j)
			}
			manual.Advance(20 * time.Second)
			require.Empty(t, m.Shared(), "round %d with %d jobs", round, burst)
		}
	}
}

func TestFirstFailuresAreAProblemIfNoRetryCanRefuteThem(t *testing.T) {
	for retryIn, jobs := range map[time.Duration]int{time.Second: manyInARow, time.Hour: minFailures, NoRetry: minFailures} {
		m, manual := newMonitor(t)
		for n := range jobs {
			m.Failed(Job{Queue: "q", Kind: "k", ID: fmt.Sprint(n), Attempt: 1}, "no luck", retryIn)
		}
		manual.Advance(failingFor)
		require.Len(t, m.Shared(), 1)
	}
}

func TestReportsAreChecked(t *testing.T) {
	odd := model.JobProblem{
		Reason: model.ProblemJobsFailing, Queue: "q", Kind: "a\x1b[2J\xff", Group: "g", Detail: strings.Repeat("x", 1<<20),
		Count: math.MaxInt, Age: -1,
	}
	report := append([]model.JobProblem{{Reason: model.ProblemCrashSuspect, Queue: "q"}}, slices.Repeat([]model.JobProblem{odd}, 100)...)
	checked := Checked(report, "peer")
	require.Len(t, checked, MaxReported-1)
	require.Equal(t, model.JobProblem{
		Reason: model.ProblemJobsFailing, Queue: "q", Kind: "a [2J?", Worker: "peer", Detail: strings.Repeat("x", 255), Count: maxCount,
	}, checked[0])
}

func TestReportsAreMerged(t *testing.T) {
	m, _ := newMonitor(t)
	reports := func(from string, peer bool, all ...model.JobProblem) {
		m.AddSource(Source{Peers: peer, List: func() []model.JobProblem { return Checked(all, from) }})
	}
	failing := model.JobProblem{Reason: model.ProblemJobsFailing, Queue: "q", Kind: "k", Count: 2}
	reports("old", false, failing, model.JobProblem{Reason: model.ProblemUnknownKind, Queue: "q", Kind: "new"})
	reports("new", true, failing, model.JobProblem{Reason: reasonHandled, Queue: "q", Kind: "new"})
	failing.Count = 4
	require.Equal(t, []model.JobProblem{failing}, Visible(m.AddTo(nil)))
	require.Equal(t, 2, m.Shared()[0].Count, "what another node has reported does not return to it")
}
