package main

// Goal: the command works from its flags to its report. Method: it runs on bourse and the floor with tiny rounds, and starts real servers
// of bourse. The test checks that each figure is present, not its value.

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/runner"
	"github.com/boursemq/bourse/bench/peers/internal/system"
	"github.com/boursemq/bourse/bench/peers/internal/transient"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

var withPeers = flag.Bool("peers", false, "also test the workloads on the peers whose servers are installed")

func TestMain(m *testing.M) {
	system.ServeIfChild()
	transient.ServeIfChild()
	os.Exit(m.Run())
}

// tinyPlan selects all workloads of some systems. The test fails if the plan leaves files behind.
func tinyPlan(t *testing.T, systems ...string) runner.Plan {
	p, err := benchSizes.plan()
	require.NoError(t, err)
	p.Selects = func(system, _ string) bool { return slices.Contains(systems, system) }
	p.Options = workload.Options{Duration: 10 * time.Millisecond, Backlog: 1500, Limit: time.Minute, Connections: 10}
	p.Log = t.Output()
	p.Rounds = 1
	p.Dir, err = os.MkdirTemp(p.Dir, "peers-test-")
	require.NoError(t, err)
	require.NoError(t, os.Chmod(p.Dir, 0o711)) // PostgreSQL may run as another user
	t.Cleanup(func() { require.NoError(t, os.Remove(p.Dir)) })
	return p
}

func TestWorkloads(t *testing.T) {
	for _, setup := range system.Catalog {
		t.Run(setup.Rows[0].Name, func(t *testing.T) {
			if setup.Rows[0].Role == results.Peer && !*withPeers {
				t.Skip("needs -peers")
			}
			var names []string
			for _, row := range setup.Rows {
				names = append(names, row.Name)
			}
			p := tinyPlan(t, names...)
			p.Selects = func(system, workload string) bool {
				return slices.Contains(names, system) && !isRepeat(system, workload)
			}
			r, err := p.Run(t.Context())
			require.NoError(t, err)
			for _, row := range setup.Rows {
				wanted := slices.DeleteFunc(slices.Clone(row.Workloads), func(name string) bool { return isRepeat(row.Name, name) })
				s := r.System(row.Name)
				if s.Skipped != "" {
					t.Skip(s.Skipped)
				}
				require.Len(t, s.Samples, len(wanted))
				for name, samples := range s.Samples {
					checkSample(t, row, name, samples[0])
				}
			}
		})
	}
}

// isRepeat reports whether a workload differs from handlers1 only in its numbers, and has run on bourse-jobs. Only -peers runs those.
func isRepeat(system, workload string) bool {
	varied := strings.HasPrefix(workload, "handlers") || strings.HasPrefix(workload, "callers") || strings.HasPrefix(workload, "queues")
	return varied && workload != "handlers1" && system != "bourse-jobs" && !*withPeers
}

func checkSample(t *testing.T, row system.Row, name string, s results.Sample) {
	what := row.Name + " " + name
	switch name {
	case results.Idle:
		require.Equal(t, 10, s.Memory[1].Count, what)
	case results.Backlog:
		require.Equal(t, []int{1500, 1500, 1500}, []int{s.Messages, s.Memory[10].Count, s.Drain.Messages}, what)
		require.Positive(t, s.Memory[10].Bytes, what)
	case results.Failover, results.Declare:
		require.Positive(t, s.Seconds, what)
	default:
		require.Positive(t, s.Messages, what)
		require.Positive(t, s.ClientCPU, what)
		require.Equal(t, row.Embedded, s.ServerCPU == 0, what)
		onlyThroughput := []string{results.W1, results.W2, results.W3, results.Dead, results.Queues1, results.Queues30, results.Queues300}
		require.Equal(t, slices.Contains(onlyThroughput, name), s.Latency == nil, what)
	}
}

func TestCommand(t *testing.T) {
	dir := t.TempDir()
	out := filepath.Join(dir, "run.json")
	var printed, progress, again bytes.Buffer
	require.NoError(t, run(t.Context(), []string{
		"-systems", "floor,bourse,bourse-remote", "-workloads", "W2", "-rounds", "2", "-seconds", "0.01", "-out", out, "-cpuprofile", dir,
	}, &printed, &progress))
	require.Contains(t, printed.String(), "`go run . -rounds=2 -seconds=0.01 -systems=floor,bourse,bourse-remote -workloads=W2`")
	require.Contains(t, printed.String(), "W2 ÷ the floor")
	require.Contains(t, progress.String(), "a confirm means: fsynced")
	require.Regexp(t, `(?s)round 1 floor.*round 1 bourse.*round 2 floor.*round 2 bourse`, progress.String())
	for _, name := range []string{"bourse-W2-1.prof", "bourse-remote-W2-2-server1.prof"} {
		info, err := os.Stat(filepath.Join(dir, name))
		require.NoError(t, err)
		require.Positive(t, info.Size())
	}
	require.NoError(t, run(t.Context(), []string{"-report", out, "-charts", dir}, &again, io.Discard))
	require.FileExists(t, filepath.Join(dir, "throughput.svg"))
	require.Equal(t, printed.String(), again.String())
}

// The runner fails a round whose latency is below the delays, and these are far above the latencies without them.
func TestDelaysReachEverySetUp(t *testing.T) {
	for _, d := range []results.Delays{{Fsync: 5 * time.Millisecond, Disk: results.Queue}, {Hop: 40 * time.Millisecond}} {
		systems := []string{"bourse-remote", "bourse-amqp", "bourse3"}
		if d.Fsync > 0 {
			systems = append(systems, "floor", "bourse-jobs")
		}
		p := tinyPlan(t)
		p.Selects = func(s, w string) bool { return slices.Contains(systems, s) && w == results.W4 }
		p.Delays = d
		r, err := p.Run(t.Context())
		require.NoError(t, err)
		for _, name := range systems {
			sample := r.System(name).Samples[results.W4][0]
			require.GreaterOrEqual(t, results.P50(sample), (d.Fsync + 2*d.Hop).Seconds(), name)
			require.Equal(t, d.Fsync > 0, sample.Fsyncs >= int64(sample.Messages), name)
		}
	}
}

func TestEachNodeHasItsOwnDisk(t *testing.T) {
	for _, setup := range system.Catalog {
		row := setup.Rows[0]
		if row.Nodes == 1 || !row.Durable() || row.Name != "bourse3" && !*withPeers {
			continue
		}
		t.Run(row.Name, func(t *testing.T) {
			p := tinyPlan(t)
			delays := results.Delays{Fsync: time.Microsecond, Disk: results.Queue}
			running, err := setup.Start(t.Context(), system.Env{Dir: p.Dir, Programs: p.Programs, Delays: delays})
			if missing, ok := errors.AsType[*system.MissingError](err); ok {
				t.Skip(missing)
			}
			require.NoError(t, err)
			defer func() { require.NoError(t, running.Close()) }()
			require.NoError(t, running.Target(row).Client.Declare(t.Context(), 1))
			counts, err := delay.Fsyncs()
			require.NoError(t, err)
			require.Len(t, counts.InDir, 3)
			require.NotContains(t, counts.InDir, int64(0))
		})
	}
}

func TestTargets(t *testing.T) {
	var printed bytes.Buffer
	require.NoError(t, run(t.Context(), []string{
		"-targets", "-systems", "bourse-*", "-workloads", "handlers1", "-rounds", "1", "-seconds", "0.01",
		"-out", filepath.Join(t.TempDir(), "run.json"),
	}, &printed, t.Output()))
	require.Contains(t, printed.String(), "-systems='bourse-*'")
	const bothModels = ` \| \S+ jobs per F \S+ \| \S+ jobs per F \S+ \| at least`
	require.Regexp(t, "One process: one handler beside 64 callers"+bothModels, printed.String())
	require.Regexp(t, "`remote`: .* 0.5 ms for each hop"+bothModels, printed.String())
	require.NotContains(t, printed.String(), "Three nodes:")
}

func TestTargetPlansCoverAllRows(t *testing.T) {
	plans, err := targetPlans(runner.Plan{Selects: func(string, string) bool { return true }}, "")
	require.NoError(t, err)
	for _, model := range results.DiskModels {
		for _, wait := range results.Waits {
			require.True(t, slices.ContainsFunc(plans, func(p runner.Plan) bool {
				return p.Delays == wait.Delays(model) && p.Selects(wait.System, wait.Workload) && p.Selects("floor", results.W4)
			}), wait.Title)
		}
	}
}

func TestLaterRoundsAndCheckpoints(t *testing.T) {
	p := tinyPlan(t)
	p.Rounds = 2
	var err error
	p.Selects, err = selection("bourse-jobs,bourse", "W4,W5")
	require.NoError(t, err)
	p.Repeats, err = repetition("*-jobs,W4")
	require.NoError(t, err)
	var failed []string
	p.Checkpoint = func(r *results.Run) { failed = append(failed, r.System("bourse-jobs").Failed) }
	r, err := p.Run(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"the run was interrupted before W4", "", ""}, failed)
	require.Len(t, r.System("bourse-jobs").Samples[results.W4], 2)
	require.Len(t, r.System("bourse-jobs").Samples[results.W5], 1)
	require.Len(t, r.System("bourse").Samples[results.W4], 1)
}

func TestBadFlags(t *testing.T) {
	for args, want := range map[string]string{
		"-systems kafka":                     `there is no system "kafka"`,
		"-workloads W9":                      `there is no workload "W9"`,
		"-systems floor -workloads failover": "floor runs none of the selected workloads",
		"-out /missing/run.json":             "-out: ",
		"-seconds 0":                         "-seconds must be",
		"-rounds 0":                          "-rounds must be",
		"-fsync -1ms":                        "-fsync and -hop must be",
		"-hop 1s":                            "-fsync and -hop must be",
		"-disk overlap":                      "-disk needs -fsync",
		"-fsync 1ms -disk raid":              `there is no -disk "raid"`,
		"-targets -fsync 1ms":                "-targets has its own delays",
		"-targets -systems asynq":            "select no row of -targets",
		"-repeat W9":                         `there is no system or workload "W9"`,
		"-docs":                              "-docs needs -report",
		"W2":                                 "unexpected argument",
	} {
		require.ErrorContains(t, run(t.Context(), strings.Fields(args), io.Discard, io.Discard), want)
	}
}

func TestSkipReasons(t *testing.T) {
	p := tinyPlan(t, "rabbitmq3", "nats", "river-postgres", "river-postgres-jobs", "asynq")
	p.Programs = system.Programs{Prefix: t.TempDir(), PrefixOnly: true}
	fakeServer(t, p.Programs, "nats-server", "echo nats-server: v2.9.10")
	fakeServer(t, p.Programs, "redis-server", "echo no such flag; exit 3")
	r, err := p.Run(t.Context())
	require.NoError(t, err)
	reasons := map[string]string{}
	for _, s := range r.Systems {
		reasons[s.Name] = s.Skipped
		require.Contains(t, report.Markdown(results.Runs{r}), "| "+s.Title+" | skipped: "+s.Skipped+" |")
	}
	require.Equal(t, map[string]string{
		"rabbitmq3":           "rabbitmq-server is not installed",
		"nats":                "nats-server is version 2.9.10, and 2.10 or later is needed",
		"river-postgres":      "postgres is not installed",
		"river-postgres-jobs": "postgres is not installed",
		"asynq":               "redis-server does not tell its version: redis-server: exit status 3: no such flag",
	}, reasons)
}

func fakeServer(t *testing.T, p system.Programs, name, script string) {
	require.NoError(t, os.MkdirAll(filepath.Join(p.Prefix, "bin"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(p.Prefix, "bin", name), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
}

func TestFailedServerLeavesTheOthers(t *testing.T) {
	p := tinyPlan(t)
	p.Selects = func(s, w string) bool { return (s == "nats" || s == "bourse-amqp") && w == results.W4 }
	p.Programs = system.Programs{Prefix: t.TempDir(), PrefixOnly: true}
	fakeServer(t, p.Programs, "nats-server", `echo v2.15.0; [ "$1" = --version ] || { echo out of order; exit 1; }`)
	r, err := p.Run(t.Context())
	require.ErrorContains(t, err, "out of order")
	require.Contains(t, r.System("nats").Failed, "nats1 ended with exit status 1")
	require.Len(t, r.System("bourse-amqp").Samples[results.W4], 1)
}

// interrupter cancels a run when it logs its first result.
type interrupter context.CancelFunc

func (cancel interrupter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("round 1")) {
		cancel()
	}
	return len(line), nil
}

func TestInterruptKeepsResults(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	p := tinyPlan(t, "bourse-remote")
	p.Log = interrupter(cancel)
	r, err := p.Run(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.Len(t, r.System("bourse-remote").Samples, 1)
	require.Contains(t, report.Markdown(results.Runs{r}), "This run was interrupted")
	require.ErrorContains(t, report.WriteDocs(t.TempDir(), results.Runs{r}), "interrupted")
}

func TestEmptyResultsAreNeitherSavedNorRead(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	out := filepath.Join(t.TempDir(), "run.json")
	require.ErrorContains(t, run(ctx, []string{"-systems", "floor", "-out", out}, io.Discard, io.Discard), "nothing was measured")
	require.NoFileExists(t, out)
	require.NoError(t, os.WriteFile(out, []byte("{}"), 0o600))
	require.ErrorContains(t, run(t.Context(), []string{"-report", out}, io.Discard, io.Discard), "holds no results")
}

func TestNamesExist(t *testing.T) {
	runs := map[string][]string{}
	for _, setup := range system.Catalog {
		for _, row := range setup.Rows {
			require.NotContains(t, runs, row.Name)
			require.Subset(t, systemNames(), row.Beside)
			require.Equal(t, row.Role == results.Peer, len(row.Beside) > 0, row.Name)
			runs[row.Name] = row.Workloads
		}
	}
	for _, wait := range append(results.Waits, results.Unit) {
		require.Contains(t, runs[wait.System], wait.Workload, wait.Title)
	}
	for _, ratio := range results.Ratios {
		for _, side := range []results.Side{ratio.Of, ratio.Over} {
			for _, name := range side.Systems {
				require.Contains(t, runs[name], side.Workload, ratio.Title)
			}
		}
	}
}

func TestDocsMatchResults(t *testing.T) {
	r, err := results.Load(filepath.Join(repository, report.ResultsFile))
	if !errors.Is(err, os.ErrNotExist) {
		require.NoError(t, err)
	}
	files, err := report.Docs(repository, r)
	require.NoError(t, err)
	for name, want := range files {
		got, _ := os.ReadFile(filepath.Join(repository, name)) // a file that must not exist has an empty text
		require.Equal(t, want, string(got), "%s is out of date; in bench/peers, run: go run . -report results.json -docs", name)
	}
}
