package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/runner"
	"github.com/boursemq/bourse/bench/peers/internal/system"
	"github.com/boursemq/bourse/bench/peers/internal/transactional"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// runOutbox is the command outbox, which compares package outbox with River on one PostgreSQL.
func runOutbox(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	f := flag.NewFlagSet("peers outbox", flag.ContinueOnError)
	f.SetOutput(stderr)
	plan := transactional.Plan{Log: stderr}
	f.IntVar(&plan.Rounds, "rounds", 3, "number of rounds")
	f.IntVar(&plan.Jobs, "jobs", 5000, "jobs in a round at saturation")
	f.IntVar(&plan.Rate, "rate", 200, "jobs per second in the paced part of a round")
	f.DurationVar(&plan.Paced, "paced", time.Second, "length of that part")
	var (
		systems = f.String("systems", "", "comma-separated `names`; default all: "+strings.Join(transactional.Names(), ", "))
		fsync   = f.Duration("fsync", 0, "delay to add to each fsync of PostgreSQL and of the broker, which share one disk")
		dir     = f.String("dir", "", "`directory` on the disk to measure; default: the temporary directory")
		servers = f.String("servers", ".servers", "`prefix` whose bin has PostgreSQL; Debian's directories and PATH come after it")
		docs    = f.Bool("docs", false, "also write the tables into docs/reference/performance.md")
	)
	switch err := f.Parse(args); {
	case err != nil:
		return err
	case f.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	case min(plan.Rounds, plan.Jobs, plan.Rate, plan.PacedJobs()) < 1 || max(plan.Jobs, plan.PacedJobs()) > workload.MaxMessages:
		return fmt.Errorf("-rounds must be positive, and both -jobs and -rate times -paced from 1 to %d", workload.MaxMessages)
	case *fsync < 0 || *fsync > maxDelay:
		return fmt.Errorf("-fsync must be from 0 to %v", maxDelay)
	case *systems != "" && *docs:
		return errors.New("-docs needs all systems, so leave out -systems")
	}
	plan.Names = transactional.Names()
	if *systems != "" {
		plan.Names = strings.Split(*systems, ",")
	}
	for _, name := range plan.Names {
		if !slices.Contains(transactional.Names(), name) {
			return fmt.Errorf("there is no system %q; choose among %s", name, strings.Join(transactional.Names(), ", "))
		}
	}
	env, err := outboxEnv(*dir, *servers)
	if err != nil {
		return err
	}
	machine, err := runner.Plan{Dir: env.Dir}.Machine()
	if err != nil {
		return err
	}
	if err := delay.SetDisk(delay.Disk{Fsync: *fsync, Queue: true}); err != nil {
		return err
	}
	result, err := plan.Run(ctx, env)
	if err != nil {
		return err
	}
	result.Machine = machine
	result.Command = command(f, "go run . outbox", "docs")
	fmt.Fprint(stdout, report.Outbox(result))
	if *docs {
		return writePage(report.OutboxDocs(repository, result))
	}
	return nil
}

func outboxEnv(dir, servers string) (env system.Env, err error) {
	env.Dir, err = absolute(dir)
	if err == nil {
		env.Programs.Prefix, err = absolute(servers)
	}
	return env, err
}
