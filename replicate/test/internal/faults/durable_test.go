//go:build linux

package faults

import (
	"flag"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/planted"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Goal: under any fault, no committed step of a durable job runs again, no signal is lost, and each job sees either its signal or its
// timeout. Method: runs with many more durable jobs than are drawn, and planted bugs that such runs must find.

var durableJobs = flag.Int("durable", 0, "TestDurableJobs runs more jobs than this in each of its set-ups; 0: skip it")

func TestDurableJobs(t *testing.T) {
	if *durableJobs == 0 {
		t.Skip("needs -durable; .ci/check cluster/durable runs it")
	}
	seed := freshSeed()
	for name, specs := range map[string][]spec{
		"one process": {{SetUp: "single", Faults: 26}},
		"clients":     {{SetUp: "server", Faults: 26}},
		"three nodes": {{SetUp: "three", Faults: 20}, {SetUp: "fixed", Faults: 20}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var sum history.DurableCounts
			faults := map[string]int{}
			for i := 0; sum.Jobs <= *durableJobs; i++ {
				s := specs[i%len(specs)]
				s.Seed = seed + uint64(i)
				s.NoFlows = true // or a single process would have no power cuts
				s.Submitters = 20
				if i%3 == 0 { // no sleep can be timed after a step of the clock
					s.Kinds = allKindsBut("clock")
				}
				o := mustPass(t, s)
				t.Logf("that was the set-up %s with the seed %d", s.SetUp, s.Seed)
				sum.Add(o.Durable)
				for kind, n := range o.Faults {
					faults[kind] += n
				}
			}
			t.Logf("%+v\n%d faults: %v", sum, outcome{Faults: faults}.faults(), faults)
			rarest := min(sum.RacesWon, sum.RacesLost, sum.Conflicts, sum.Retried, sum.Replayed, sum.TimedWaits)
			require.True(t, sum.HasAllOutcomes() && rarest > 0, "one kind of event has never happened")
		})
	}
}

var durableBugs = []plantedBug{
	{
		// The handler looks for the signal in the journal that it has read, see lookApart, and the command suspends the job without a look.
		"the look for a signal is apart from the suspension", "internal/model/journalwrite.go",
		"(entry); ok {", "(entry); ok && w.Wait <= 0 {",
		"single", "compact", `I31 .* has seen "time is up", but .* was accepted`,
	},
	{
		"a signal is accepted after the timeout", "internal/model/journalsignals.go",
		"return SignalTooLate, wait", "return SignalRepeated, wait",
		"single", "compact", `I31 .* has seen "time is up", but .* was accepted`,
	},
	{
		"a sleep ends early", "internal/machine/journalcommands.go",
		"q.delay(e, q.now+model.Instant(wait))", "q.delay(e, q.now+model.Instant(wait-wait/4))",
		"single", "compact", `I32 .* too early`,
	},
	{
		"a sleep never ends", "internal/machine/journalcommands.go",
		"q.delay(e, q.now+model.Instant(wait))", "if e.Seq == 7 { wait = time.Hour }\nq.delay(e, q.now+model.Instant(wait))",
		"single", "compact", `I33 .* has not ended`,
	},
	{
		"a dead letter loses its entries", "internal/machine/values.go",
		"return model.Carried{Progress:", "j.Journal = model.NewJournal(j.Origin())\nreturn model.Carried{Progress:",
		"fixed", "kill a leader", `I30 .* again, which was committed`,
	},
	{
		"a snapshot leaves the journals out", "internal/machine/journal/snapshot.go",
		"return View{btree.Clone(s.all)}", "if s.durable { return View{} }\nreturn View{btree.Clone(s.all)}",
		"single", "stop", `I30 .* again, which was committed`,
	},
	{
		"a journal is read before its fsync", "internal/embedded/replica/journals.go",
		"if f.log.Local() == nil ||", "if true ||",
		"single", "power cut on slow disks", `I28 .* gets .* from go, and has got .* before`,
	},
	{
		"a step is confirmed without an fsync", "internal/embedded/consumer/journal.go",
		"commandlog.DurablyEarlyEvenIfLow, record", "commandlog.Lazily, record",
		"single", "power cut on slow disks", `I30 .* again, which was committed`,
	},
	{
		"a handled failure is not stored", "durable/failures.go",
		`case f.Next != "" ||`, `case f.Next == "" ||`,
		"single", "compact", `I30 .* runs the step card again`,
	},
	{
		"Continue drops the signals", "internal/model/journalwrite.go",
		"if e.Kind == EntrySignal {", "if e.Kind == EntrySignal && at == 0 {",
		"single", "compact", `I31 .* has seen "time is up", but .* was accepted`,
	},
	{
		"a signal is confirmed without an fsync", "internal/embedded/signal.go",
		"c := machine.Signal{", "how = commandlog.Lazily\nc := machine.Signal{",
		"single", "power cut on slow disks", `I31 .* was accepted|I28 .* gets "time is up" .* has got "signal.*`,
	},
}

// lookApart changes no result by itself: a wait whose signal is known to be there needs no timeout.
var lookApart = planted.Edit{
	File: "durable/call.go", Right: "c.entry, err = r.queue.commit(",
	Wrong: "if signalled { c.write.Wait = 0 }\nc.entry, err = r.queue.commit(",
}

func noDurableBug() planted.Bug {
	return planted.Bug{Name: "no bug", Edits: []planted.Edit{lookApart}, Find: func(t *testing.T, program string) {
		_, err := launch(program, spec{SetUp: "single", Seed: 1, Faults: 4, NoFlows: true, Submitters: 8})
		require.NoError(t, err)
	}}
}

func plantedInDurableJobs() (all []search) {
	for _, b := range durableBugs {
		s := spec{SetUp: b.setUp, Faults: 4, Kinds: []string{b.fault}, NoFlows: true, Submitters: 8}
		runs := repeats{1, 60}
		if strings.Contains(b.name, "fsync") { // the power must fail within milliseconds
			s.Faults = 12
			s.Submitters = 32
			runs.sample = 3
		}
		bug := b.foundBy(s, runs)
		bug.edits = append(bug.edits, lookApart)
		all = append(all, bug)
	}
	return all
}
