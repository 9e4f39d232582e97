// Package runner runs workloads on systems, in rounds.
//
// Only one set-up is up at a time, since even idle servers take CPU from the others. Each round starts every set-up anew, so the rounds
// of different systems alternate, and a slow phase of the machine affects them all.
package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/bench"
	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/system"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// Plan says what to measure.
type Plan struct {
	Selects  func(system, workload string) bool
	Repeats  func(system, workload string) bool // limits the rounds after the first; nil: they run all that is selected
	Rounds   int
	Delays   results.Delays
	Options  workload.Options
	Dir      string // the parent of the data directories; default: the temporary directory
	Programs system.Programs
	Profiles string    // an absolute directory for CPU profiles; "": none are taken
	Log      io.Writer // for progress
	// Checkpoint, unless it is nil, gets the results so far whenever a set-up has stopped, marked as interrupted. So a crash loses little.
	Checkpoint func(*results.Run)
}

// task is a workload on a system.
type task struct {
	row      system.Row
	workload workload.Workload
}

// tasks returns what the plan runs on a set-up, in order.
func (p Plan) tasks(setup *system.Setup) (tasks []task) {
	for _, w := range workload.All {
		for _, row := range setup.Rows {
			if slices.Contains(row.Workloads, w.Name) && p.Selects(row.Name, w.Name) {
				tasks = append(tasks, task{row, w})
			}
		}
	}
	return tasks
}

// Run measures. A system whose server is missing is skipped. One that fails is left out of further rounds, and its error is returned at the
// end. The results are never nil, and hold what was measured until an error or the end of ctx.
func (p Plan) Run(ctx context.Context) (*results.Run, error) {
	r := &results.Run{
		Origin: results.Origin{Date: time.Now().UTC().Format(time.DateOnly)}, Delays: p.Delays,
		Rounds: p.Rounds, Seconds: p.Options.Duration.Seconds(), Backlog: p.Options.Backlog, Limit: p.Options.Limit.Seconds(),
	}
	for _, setup := range system.Catalog {
		for _, row := range setup.Rows {
			if slices.ContainsFunc(p.tasks(setup), func(t task) bool { return t.row.Name == row.Name }) {
				r.Systems = append(r.Systems, results.System{About: row.About, Samples: map[string][]results.Sample{}})
			}
		}
	}
	if len(r.Systems) == 0 {
		return r, errors.New("none of the selected systems runs a selected workload")
	}
	// The first round is complete before anything is repeated, so a run that is interrupted after it still has every figure.
	var errs []error
	for _, setup := range system.Catalog {
		errs = append(errs, p.visit(ctx, r, setup, 1, p.roundOf(setup, 1)))
	}
	for _, setup := range system.Catalog {
		for _, t := range p.tasks(setup) {
			if t.workload.Alone {
				errs = append(errs, p.visit(ctx, r, setup, 1, []task{t}))
			}
		}
	}
	for round := 2; round <= p.Rounds; round++ {
		for _, setup := range system.Catalog {
			errs = append(errs, p.visit(ctx, r, setup, round, p.roundOf(setup, round)))
		}
	}
	if ctx.Err() != nil {
		r = p.interrupted(r)
		errs = append(errs, fmt.Errorf("the run was interrupted: %w", ctx.Err()))
	}
	return r, errors.Join(errs...)
}

// roundOf returns the tasks of a round.
func (p Plan) roundOf(setup *system.Setup, round int) []task {
	return slices.DeleteFunc(p.tasks(setup), func(t task) bool {
		return t.workload.Alone || round > 1 && p.Repeats != nil && !p.Repeats(t.row.Name, t.workload.Name)
	})
}

// interrupted returns r as it stands if it ends now: a system that lacks a workload has failed. The result shares its samples with r.
func (p Plan) interrupted(r *results.Run) *results.Run {
	ended := *r
	ended.Interrupted = true
	ended.Systems = slices.Clone(r.Systems)
	for _, setup := range system.Catalog {
		for _, t := range p.tasks(setup) {
			if s := ended.System(t.row.Name); len(s.Samples[t.workload.Name]) == 0 && s.Skipped == "" && s.Failed == "" {
				s.Failed = "the run was interrupted before " + t.workload.Name
			}
		}
	}
	return &ended
}

// Machine describes the machine, and the disk that the plan uses.
func (p Plan) Machine() (string, error) {
	dir, err := bench.Dir(p.Dir)
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	m, err := bench.Probe(dir)
	return m.String(), err
}

// visit starts a set-up, runs tasks on it and stops it. If that fails, it records the reason in r.
func (p Plan) visit(ctx context.Context, r *results.Run, setup *system.Setup, round int, tasks []task) error {
	if len(tasks) == 0 || ctx.Err() != nil {
		return nil
	}
	first := r.System(tasks[0].row.Name)
	if first.Skipped != "" || first.Failed != "" {
		return nil
	}
	if p.Checkpoint != nil {
		defer func() { p.Checkpoint(p.interrupted(r)) }()
	}
	start := time.Now()
	running, err := setup.Start(ctx, system.Env{Dir: p.Dir, Programs: p.Programs, Round: p.Options.Duration, Delays: p.Delays})
	if err == nil {
		fmt.Fprintf(p.Log, "%s has started in %.1f s\n", first.Name, time.Since(start).Seconds())
		err = p.measureAll(ctx, r, running, round, tasks)
		err = errors.Join(err, running.Close())
	}
	if err == nil || ctx.Err() != nil {
		return nil
	}
	missing, skipped := errors.AsType[*system.MissingError](err)
	for _, row := range setup.Rows {
		if s := r.System(row.Name); s != nil && skipped {
			s.Skipped = missing.Reason
			fmt.Fprintf(p.Log, "%s is skipped: %s\n", s.Name, s.Skipped)
		} else if s != nil {
			s.Failed = err.Error()
		}
	}
	if skipped {
		return nil
	}
	fmt.Fprintf(p.Log, "%s has failed: %v\n", first.Name, err)
	return fmt.Errorf("%s: %w", first.Name, err)
}

func (p Plan) measureAll(ctx context.Context, r *results.Run, running *system.Running, round int, tasks []task) error {
	ctx, cancel := running.Watch(ctx)
	defer cancel()
	warm := map[string]bool{}
	for _, t := range tasks {
		s, target := r.System(t.row.Name), running.Target(t.row)
		if len(s.Samples) == 0 {
			s.Version = running.Version
			fmt.Fprintf(p.Log, "%s: %s\n", s.Name, report.Describe(s))
		}
		if !warm[s.Name] && !t.workload.Alone {
			if err := warmUp(ctx, target, p.Options); err != nil {
				return fmt.Errorf("warm-up: %w", err)
			}
			warm[s.Name] = true
		}
		sample, err := p.measure(ctx, running, t, round)
		if err != nil {
			return err
		}
		s.Samples[t.workload.Name] = append(s.Samples[t.workload.Name], sample)
		fmt.Fprintf(p.Log, "%s round %d %-19s %-8s %s\n",
			time.Now().Format(time.TimeOnly), round, s.Name, t.workload.Name, report.Summarize(t.workload.Name, sample))
	}
	return nil
}

// warmUp lets a system open its connections, load its code and grow its buffers.
func warmUp(ctx context.Context, target workload.Target, o workload.Options) error {
	w, _ := workload.Named(results.W2)
	if err := w.Prepare(ctx, target); err != nil {
		return err
	}
	o.Duration = min(o.Duration/4, 200*time.Millisecond)
	_, err := w.Run(ctx, target, o)
	return err
}

func (p Plan) measure(ctx context.Context, running *system.Running, t task, round int) (s results.Sample, err error) {
	target := running.Target(t.row)
	if err := errors.Join(t.workload.Prepare(ctx, target), running.Flush()); err != nil {
		return s, err
	}
	runtime.GC()
	if p.Profiles != "" {
		stop, startErr := running.Profile(filepath.Join(p.Profiles, fmt.Sprintf("%s-%s-%d", t.row.Name, t.workload.Name, round)))
		if startErr != nil {
			return s, startErr
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	before, err := delay.Fsyncs()
	if err != nil {
		return s, err
	}
	s, err = t.workload.Run(ctx, target, p.Options)
	if err != nil {
		return s, err
	}
	after, err := delay.Fsyncs()
	if err != nil {
		return s, err
	}
	s.Fsyncs = after.All - before.All
	return s, checkDelays(p.Delays, t, s)
}

// checkDelays fails if a sample cannot have been measured with the delays. A system might bypass fsync, for example with O_DSYNC.
func checkDelays(d results.Delays, t task, s results.Sample) error {
	var least time.Duration // for a confirm, and for a delivery
	if d.Fsync > 0 && t.row.Durable() && t.workload.Name != results.Idle {
		if s.Fsyncs == 0 {
			return fmt.Errorf("%s: the system has called neither fsync nor fdatasync, so the delay does not apply to it", t.workload.Name)
		}
		least = d.Fsync
	}
	if t.row.Role == results.Bourse && (t.row.Nodes > 1 || !t.row.Embedded) {
		least = max(least, 2*d.Hop)
	}
	// A peer may deliver a message before it is durable.
	bounded := s.Latency != nil && (t.workload.Name != results.W5 || t.row.Role != results.Peer)
	if bounded && s.Latency.P50 < least.Seconds() {
		return fmt.Errorf("%s: the median latency is %.3f ms, but the delays alone take %v", t.workload.Name, s.Latency.P50*1e3, least)
	}
	return nil
}
