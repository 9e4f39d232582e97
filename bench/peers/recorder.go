package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/runner"
)

// recorder runs the plans of a command, and keeps the file of its results up to date.
type recorder struct {
	path, command, machine string
	targets                bool
	finished               results.Runs
}

func (rec *recorder) runAll(ctx context.Context, plans []runner.Plan) error {
	var errs []error
	for _, plan := range plans {
		if text := report.Delays(plan.Delays); text != "" {
			fmt.Fprintln(plan.Log, text)
		}
		plan.Checkpoint = func(r *results.Run) {
			if err := rec.save(rec.with(r)); err != nil {
				fmt.Fprintln(plan.Log, "peers:", err)
			}
		}
		r, err := plan.Run(ctx)
		if len(r.Systems) == 0 {
			return err
		}
		rec.finished = rec.with(r)
		errs = append(errs, err)
	}
	if !rec.finished.Measured() {
		errs = append(errs, fmt.Errorf("nothing was measured, so %s is unchanged", rec.path))
	}
	return errors.Join(append(errs, rec.save(rec.finished))...)
}

// with returns the finished runs and r.
func (rec *recorder) with(r *results.Run) results.Runs {
	r.Command = rec.command
	r.Machine = rec.machine
	r.Targets = rec.targets
	return append(slices.Clone(rec.finished), r)
}

func (rec *recorder) save(runs results.Runs) error {
	if !runs.Measured() {
		return nil
	}
	return runs.Save(rec.path)
}
