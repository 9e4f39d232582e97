package suites_test

// Goal: after Repair of a log with a corrupt record before, in or after the commands of flows, the directory opens, no message is lost
// silently, no step runs too early, and every flow ends or can be cancelled. Method: each message and result of one history has a unique
// marker. One marker at a time is corrupted, alone or with what precedes it, with and without a checkpoint that covers it.

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// markedCommands has the marks of each command in the history. They are IDs of jobs, except for the result.
var markedCommands = [][]string{
	{"before"}, {"chain/a", "chain/b", "chain/c", "chain/OnEnd"}, {"chain/added"}, {"result"},
	{"batch/OnEnd", "batch/1"}, {"batch/2"}, {"after"},
}

var markedWaits = map[string][]string{
	"chain/added": {"chain/a"}, "chain/b": {"chain/a", "chain/added"}, "chain/c": {"chain/b"},
}

func mark(id string) string { return "(mark of " + id + ")" }

func openMarked(t *testing.T, dir string) *bourse.Broker {
	b, err := openFault(nil, dir)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	return b
}

// markedHistory returns the files of a killed process.
func markedHistory(t *testing.T, checkpoint bool) brokertest.Files {
	dir, kind := t.TempDir(), bourse.Kind[string]{Name: "step", Queue: "steps"}
	b := openMarked(t, dir)
	step := func(name string) flow.Step { return flow.NewStep(name, kind, mark("chain/"+name)) }
	then := func(err error) { // so that corruption reaches no other mark
		require.NoError(t, err)
		send(t, b, "filler", strings.Repeat("-", 400))
	}
	then(b.Declare(ctx, bourse.Queue{Name: "steps"}, bourse.Queue{Name: "plain"}, bourse.Queue{Name: "filler"}))
	then(b.Publish(ctx, bourse.Message{RoutingKey: "plain", ID: "before", Body: []byte(mark("before"))}))
	_, err := flow.Start(ctx, b, flow.Flow{ID: "chain", Steps: flow.Chain(step("a"), step("b"), step("c")), OnEnd: step("OnEnd").Job})
	then(err)
	d, err := b.Get(ctx, "steps")
	then(err)
	then(flow.Add(ctx, b, d, step("added")))
	require.NoError(t, d.SetResult([]byte(mark("result"))))
	then(d.AckSync(ctx))
	batch, err := flow.NewBatch(b, flow.Flow{ID: "batch", OnEnd: flow.NewJob(kind, mark("batch/OnEnd"))})
	require.NoError(t, err)
	then(errors.Join(batch.Add(ctx, flow.NewJob(kind, mark("batch/1"))), batch.Flush(ctx)))
	then(errors.Join(batch.Add(ctx, flow.NewJob(kind, mark("batch/2"))), batch.Close(ctx)))
	then(b.Publish(ctx, bourse.Message{RoutingKey: "plain", ID: "after", Body: []byte(mark("after"))}))
	if checkpoint {
		then(b.Compact(ctx))
	}
	then(nil)
	return brokertest.ReadFiles(t, dir)
}

// corruptMark writes the files to a new directory. It returns "" if no segment has the mark.
func corruptMark(t *testing.T, files brokertest.Files, id string, reach int) (dir string) {
	dir, found := t.TempDir(), false
	for name, data := range files {
		if at := bytes.Index(data, []byte(mark(id))); at >= 0 && strings.HasSuffix(name, ".log") {
			data = slices.Clone(data)
			found = true
			clear(data[max(0, at-reach) : at+8])
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	if !found {
		return ""
	}
	return dir
}

func TestFlowsRepaired(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		files := markedHistory(t, checkpoint)
		for _, command := range markedCommands {
			for _, reach := range []int{0, 300} { // the second takes the header of the record
				id := command[len(command)/2]
				t.Run(fmt.Sprint(id, " ", reach, " ", checkpoint), func(t *testing.T) {
					testenv.SkipUnlessSampled(t, 4)
					dir := corruptMark(t, files, id, reach)
					if dir == "" {
						require.True(t, checkpoint && id == "result", "the mark is not in the log")
						return
					}
					checkRepairedFlows(t, dir, command)
				})
			}
		}
	}
}

func checkRepairedFlows(t *testing.T, dir string, corrupt []string) {
	report, err := bourse.Repair(ctx, dir)
	require.NoError(t, err)
	b := openMarked(t, dir)
	excused := map[string]bool{} // each message has run, is parked, or was reported
	if slices.ContainsFunc(report.Losses, func(l bourse.RepairLoss) bool { return l.Records > 0 }) {
		for _, id := range corrupt {
			excused[id] = true
		}
	}
	// it was acked
	excused["result"] = true
	excused["chain/a"] = true
	runAll := func(queue string) {
		for {
			d, err := b.Get(ctx, queue)
			if errors.Is(err, bourse.ErrEmpty) {
				return
			}
			require.NoError(t, err)
			if !bytes.Contains(d.Body, []byte("---")) {
				require.Contains(t, string(d.Body), mark(d.ID))
			}
			for _, before := range markedWaits[d.ID] {
				require.True(t, excused[before] || queue == bourse.ParkingQueue, "%s runs before %s", d.ID, before)
			}
			excused[d.ID] = true
			require.NoError(t, d.AckSync(ctx))
		}
	}
	runAll("plain")
	runAll("steps")
	runAll(bourse.ParkingQueue)
	for _, id := range []string{"chain", "batch"} {
		if err := flow.Cancel(ctx, b, id); errors.Is(err, bourse.ErrNotFound) {
			continue
		}
		runAll("steps")
		status, err := flow.Get(ctx, b, id)
		require.NoError(t, err)
		page, err := flow.Steps(ctx, b, id, flow.StepOptions{})
		require.NoError(t, err)
		require.NotEqual(t, flow.Running, status.State, "%+v; %+v", page, report)
		for _, s := range page.Steps {
			excused[s.JobID] = excused[s.JobID] || s.State != flow.StepDone
		}
	}
	for _, id := range slices.Concat(markedCommands...) {
		require.True(t, excused[id], "%s is lost silently: %+v", id, report)
	}
	require.NoError(t, b.Close())
	_, err = brokertest.Recover(dir, bourse.LocalOptions{ReadOnly: true})
	require.NoError(t, err)
}

// A failed flow has its jobs in three places: a dead letter, a job that its queue has saved, and a job that was never released. After
// Repair, Retry and Skip run each job that is intact once. A job that is corrupt is reported, and fails its step.
func TestKeptJobsRepaired(t *testing.T) {
	kind := bourse.Kind[string]{Name: "step", Queue: "steps"}
	for _, checkpoint := range []bool{false, true} {
		dir := t.TempDir()
		b := openMarked(t, dir)
		then := func(err error) { // so that corruption reaches no other mark
			require.NoError(t, err)
			send(t, b, "filler", strings.Repeat("-", 400))
		}
		then(b.Declare(ctx, bourse.Queue{Name: "steps"}, bourse.Queue{Name: "filler"}))
		_, err := flow.Start(ctx, b, flow.Flow{ID: "f", OnDead: flow.CancelRest, Steps: []flow.Step{
			flow.NewStep("dead", kind, ""), flow.NewStep("shelved", kind, ""), flow.NewStep("kept", kind, "", "dead"),
		}})
		then(err)
		saved, err := inspect.Find(ctx, b, "steps", "f/shelved")
		require.NoError(t, err)
		then(b.Edit(ctx, saved.Locator, func(m *bourse.Message) error { // which gives it a record of its own
			m.Body = []byte(mark("shelved"))
			return nil
		}))
		d, err := b.Get(ctx, "steps")
		require.NoError(t, err)
		then(d.Reject("no"))
		testenv.Until(t, func() bool { return brokertest.Stats(t, b, bourse.ParkingQueue).Ready == 1 })
		send(t, b, "filler", mark("other"))
		if checkpoint {
			then(b.Compact(ctx))
		}
		then(nil)
		files := brokertest.ReadFiles(t, dir)
		for _, corrupt := range []string{"other", "shelved"} {
			t.Run(fmt.Sprint(corrupt, " checkpoint=", checkpoint), func(t *testing.T) {
				retryRepaired(t, corruptMark(t, files, corrupt, 0), corrupt == "shelved")
			})
		}
	}
}

func retryRepaired(t *testing.T, dir string, savedIsCorrupt bool) {
	require.NotEmpty(t, dir)
	report, err := bourse.Repair(ctx, dir)
	require.NoError(t, err)
	require.NotEmpty(t, report.Losses)
	b := openMarked(t, dir)
	ran := map[string]int{}
	finish := func() (status flow.Status) {
		testenv.Until(t, func() bool {
			if d, err := b.Get(ctx, "steps"); err == nil {
				ran[d.ID]++
				require.NoError(t, d.AckSync(ctx))
			}
			status, err = flow.Get(ctx, b, "f")
			require.NoError(t, err)
			return status.State != flow.Running
		})
		return status
	}
	require.NoError(t, flow.Retry(ctx, b, "f"))
	want := map[string]int{"f/dead": 1, "f/shelved": 1, "f/kept": 1}
	if status := finish(); savedIsCorrupt && status.State == flow.Failed { // otherwise only its edit was lost
		require.Equal(t, "shelved", status.Reason.Step)
		require.ErrorContains(t, flow.Retry(ctx, b, "f"), `the job of step "shelved" is gone`)
		require.NoError(t, errors.Join(flow.Skip(ctx, b, "f", "shelved"), flow.Retry(ctx, b, "f")))
		delete(want, "f/shelved")
	}
	require.Equal(t, flow.Done, finish().State)
	require.Equal(t, want, ran)
}
