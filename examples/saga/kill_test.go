//go:build ci || long

package main

// Goal: wherever the process dies, the card is charged once, the order is shipped or refunded as its review says, and no committed step
// runs again. Method: an undisturbed child process counts its commits. For each of them one child gets SIGKILL just before it, and one just
// after it. Another child then finishes the order on the same directory. The provider's ledger is in this process.

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// story is what the world does to an order, and what must come of that.
type story struct {
	name        string
	reviewAfter time.Duration // negative: never
	approve     bool
	losesAnswer string // the call whose first answer is lost, after its effect
	isDown      string // the call whose first attempt fails without an effect
	declines    bool

	effects []string
	outcome string
}

var stories = []story{
	{name: "approved", approve: true, losesAnswer: "charge", effects: []string{"charge 1999", "ship order"},
		outcome: "approved, shipped as ship-2"},
	{name: "rejected", reviewAfter: time.Hour, isDown: "refund", effects: []string{"charge 1999", "refund charge-1"},
		outcome: "rejected, refunded as refund-2"},
	{name: "timed out", reviewAfter: -1, effects: []string{"charge 1999", "refund charge-1"},
		outcome: "not reviewed in time, refunded as refund-2"},
}

// ledger is the provider.
type ledger struct {
	story
	done      []string          // the effects
	answers   map[string]string // by idempotency key
	calls     map[string]int
	answered  string          // the call whose answer the running child has, and has not committed
	committed map[string]bool // by call
}

func (l *ledger) call(t *testing.T, r request) reply {
	require.False(t, l.committed[r.What], "the committed step %s runs again", r.What)
	require.True(t, r.What == "charge" || l.committed["charge"], "%s runs before the charge has ended", r.What)
	l.calls[r.What]++
	first := l.calls[r.What] == 1
	switch {
	case l.declines:
		return reply{Err: errDeclined.Error()}
	case first && r.What == l.isDown:
		return reply{Err: "the service is unavailable"}
	case l.answers[r.Key] == "":
		l.done = append(l.done, r.What+" "+r.Arg)
		l.answers[r.Key] = fmt.Sprint(r.What, "-", len(l.done))
	}
	if first && r.What == l.losesAnswer {
		return reply{Err: "the connection was reset"}
	}
	l.answered = r.What
	return reply{Value: l.answers[r.Key]}
}

// trial is the life of one order, in one or more processes.
type trial struct {
	ledger
	next    child
	results []string // the outcomes that were reported
}

func newTrial(t *testing.T, s story) *trial {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	return &trial{
		ledger: ledger{story: s, answers: map[string]string{}, calls: map[string]int{}, committed: map[string]bool{}},
		next: child{
			Dir: t.TempDir(), Start: start, Place: true, Review: s.reviewAfter >= 0, ReviewAt: start.Add(s.reviewAfter), Approve: s.approve,
		},
	}
}

// run starts a child, and kills it at the point killAt unless that is "". It returns the points that the child has come to. Commands are
// numbered by kind, so that the name of a point does not depend on the order of concurrent commands.
func (tr *trial) run(t *testing.T, killAt string) (points []string) {
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	text, err := json.Marshal(tr.next)
	require.NoError(t, err)
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestChild$")
	cmd.Env = append(os.Environ(), childVariable+"="+string(text), "GOMAXPROCS=1")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	tr.answered = ""
	counts := map[string]int{}
	for requests := json.NewDecoder(stdout); ; {
		var r request
		if requests.Decode(&r) != nil {
			require.NoError(t, cmd.Wait(), "%s", &stderr)
			return points
		}
		answer := tr.take(t, r)
		for _, kind := range r.Commands {
			side := fmt.Sprint(r.What, " command ", kind)
			counts[side]++
			points = append(points, fmt.Sprint(side, " number ", counts[side]))
		}
		if slices.Contains(points, killAt) {
			require.NoError(t, cmd.Process.Kill())
			require.Error(t, cmd.Wait())
			return points
		}
		require.NoError(t, json.NewEncoder(stdin).Encode(answer))
	}
}

func (tr *trial) take(t *testing.T, r request) reply {
	tr.next.Start = r.At.Add(time.Minute)
	switch r.What {
	case "before":
	case "after":
		if slices.Contains(r.Commands, model.CmdRecord) && tr.answered != "" {
			tr.committed[tr.answered] = true
			tr.answered = ""
		}
	case "placed":
		tr.next.Place = false
	case "reviewed":
		tr.next.Review = false
	case "outcome":
		tr.results = append(tr.results, r.Arg)
	default:
		return tr.call(t, r)
	}
	return reply{}
}

func (tr *trial) requireOutcome(t *testing.T) {
	require.Equal(t, tr.effects, tr.done)
	require.Equal(t, []string{tr.outcome}, slices.Compact(tr.results))
	require.Len(t, tr.committed, len(tr.effects))
}

func TestKillAtEveryCommit(t *testing.T) {
	for _, s := range stories {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			undisturbed := newTrial(t, s)
			all := undisturbed.run(t, "")
			undisturbed.requireOutcome(t)
			// Two steps and the wait are three commits, and nothing else writes to the journal.
			require.Contains(t, all, fmt.Sprint("after command ", model.CmdRecord, " number 3"))
			require.NotContains(t, all, fmt.Sprint("before command ", model.CmdRecord, " number 4"))

			repeated := map[string]bool{}
			for _, point := range all {
				t.Run(point, func(t *testing.T) {
					tr := newTrial(t, s)
					reached := tr.run(t, point)
					require.Contains(t, reached, point, "the child was not killed")
					require.Subset(t, all, reached, "the child has made a commit at which none is killed")
					tr.run(t, "")
					tr.requireOutcome(t)
					for call, n := range tr.calls {
						if n > undisturbed.calls[call] {
							repeated[call] = true
						}
					}
				})
			}
			require.ElementsMatch(t, slices.Collect(maps.Keys(undisturbed.calls)), slices.Collect(maps.Keys(repeated)),
				"a kill just before its commit must repeat each step")
			t.Logf("%d kills at %d commits", len(all), len(all)/2)
		})
	}
}

func TestADeclinedCardEndsTheOrder(t *testing.T) {
	tr := newTrial(t, story{reviewAfter: -1, declines: true, outcome: "declined"})
	tr.run(t, "")
	tr.requireOutcome(t)
}
