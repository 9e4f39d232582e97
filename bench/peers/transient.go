package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/runner"
	"github.com/boursemq/bourse/bench/peers/internal/transient"
)

// runTransient is the command transient, which compares transient messages with durable ones in a cluster.
func runTransient(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	f := flag.NewFlagSet("peers transient", flag.ContinueOnError)
	f.SetOutput(stderr)
	plan := transient.Plan{Log: stderr}
	f.IntVar(&plan.Rounds, "rounds", 3, "number of rounds; it takes three for the faults to strike each node")
	f.DurationVar(&plan.Duration, "time", 3*time.Second, "length of one workload in a round")
	f.BoolVar(&plan.Faults, "faults", true, "also kill and freeze a node during a broadcast, which adds 30 s to each round")
	var (
		dir   = f.String("dir", "", "`directory` on the disk to measure; default: the temporary directory")
		check = f.Bool("check", false, "fail if a figure misses its bound")
		docs  = f.Bool("docs", false, "also write the tables into docs/reference/performance.md")
	)
	switch err := f.Parse(args); {
	case err != nil:
		return err
	case f.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	case plan.Rounds < 1 || plan.Duration <= 0:
		return errors.New("-rounds and -time must be positive")
	case *docs && (plan.Rounds < 3 || !plan.Faults):
		return errors.New("-docs needs the faults, and three rounds or more")
	}
	var err error
	plan.Dir, err = absolute(*dir)
	if err != nil {
		return err
	}
	machine, err := runner.Plan{Dir: plan.Dir}.Machine()
	if err != nil {
		return err
	}
	result, err := plan.Run(ctx)
	if err != nil {
		return err
	}
	result.Machine = machine
	result.Command = command(f, "go run . transient", "docs", "check")
	fmt.Fprint(stdout, report.Transient(result))
	if *docs {
		if err := writePage(report.TransientDocs(repository, result)); err != nil {
			return err
		}
	}
	if *check {
		return result.Check()
	}
	return nil
}

// writePage takes the results of a function that has put tables into a page.
func writePage(path, text string, err error) error {
	if err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o644)
}
