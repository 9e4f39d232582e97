// Peers measures bourse beside RabbitMQ, NATS JetStream, River and asynq, and makes a report of the results. It starts the servers on the
// loopback interface and stops them again. README.md has the commands, and -h the flags.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/runner"
	"github.com/boursemq/bourse/bench/peers/internal/system"
	"github.com/boursemq/bourse/bench/peers/internal/transient"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// repository is the root of the repository, seen from this module.
const repository = "../.."

// maxDelay is far above the delays of working disks and of networks within a region. Much longer ones would run into the systems' timeouts.
const maxDelay = 100 * time.Millisecond

func main() {
	system.ServeIfChild()
	transient.ServeIfChild()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once, and the kernel then ends the servers
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

// sizes holds the flags that the command shares with the Go benchmarks.
type sizes struct {
	seconds      float64
	backlog      int
	limit        time.Duration
	dir, servers string
	fsync, hop   time.Duration
	disk         string
}

func (s *sizes) register(f *flag.FlagSet) {
	f.Float64Var(&s.seconds, "seconds", 0.6, "how long a workload publishes in a round")
	f.DurationVar(&s.fsync, "fsync", 0, "delay to add to each fsync of every system, such as 2ms")
	f.StringVar(&s.disk, "disk", "", "`model` for -fsync: the concurrent fsyncs of one node queue (the default), or overlap")
	f.DurationVar(&s.hop, "hop", 0, "delay to add to each network hop of bourse, such as 500us")
	f.IntVar(&s.backlog, "backlog", 1_000_000, "messages in the workload backlog")
	f.DurationVar(&s.limit, "limit", 16*time.Second, "time limit for filling the backlog; draining it gets half of that")
	f.StringVar(&s.dir, "dir", "", "`directory` on the disk to measure; default: the temporary directory")
	f.StringVar(&s.servers, "servers", ".servers", "`prefix` whose bin has the servers; Debian's directories and PATH come after it")
}

func (s *sizes) plan() (p runner.Plan, err error) {
	if !(s.seconds >= 0.001 && s.seconds <= 3600) || s.limit <= 0 || s.backlog < 1 || s.backlog > workload.MaxMessages {
		return p, fmt.Errorf("-seconds must be from 0.001 to 3600, -limit positive, and -backlog from 1 to %d", workload.MaxMessages)
	}
	p.Options = workload.Options{
		Duration: time.Duration(s.seconds * float64(time.Second)), Backlog: s.backlog, Limit: s.limit, Connections: 1000,
	}
	p.Delays, err = s.delays()
	if err == nil {
		p.Dir, err = absolute(s.dir)
	}
	if err == nil {
		p.Programs.Prefix, err = absolute(s.servers)
	}
	return p, err
}

func (s *sizes) delays() (results.Delays, error) {
	d := results.Delays{Fsync: s.fsync, Disk: results.DiskModel(s.disk), Hop: s.hop}
	switch {
	case min(d.Fsync, d.Hop) < 0 || max(d.Fsync, d.Hop) > maxDelay:
		return d, fmt.Errorf("-fsync and -hop must be from 0 to %v", maxDelay)
	case d.Disk != "" && d.Disk != results.Queue && d.Disk != results.Overlap:
		return d, fmt.Errorf("there is no -disk %q; choose %s or %s", d.Disk, results.Queue, results.Overlap)
	case d.Disk != "" && d.Fsync == 0:
		return d, errors.New("-disk needs -fsync or -targets")
	case d.Fsync > 0:
		d.Disk = cmp.Or(d.Disk, results.Queue)
	}
	return d, nil
}

// absolute is for paths that are passed to servers, which have another working directory. It leaves an empty path empty.
func absolute(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	return filepath.Abs(path)
}

// run writes the report to stdout, and the progress to stderr.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if len(args) > 0 && args[0] == "outbox" {
		return runOutbox(ctx, args[1:], stdout, stderr)
	}
	if len(args) > 0 && args[0] == "transient" {
		return runTransient(ctx, args[1:], stdout, stderr)
	}
	f := flag.NewFlagSet("peers", flag.ContinueOnError)
	f.SetOutput(stderr)
	var s sizes
	s.register(f)
	var (
		systems   = f.String("systems", "", "comma-separated `names`, or patterns; default all: "+strings.Join(systemNames(), ", "))
		workloads = f.String("workloads", "", "comma-separated `names`, likewise; default all: "+strings.Join(workloadNames(), ", "))
		targets   = f.Bool("targets", false, "measure the waits on a slow disk and network, and print them beside their targets")
		rounds    = f.Int("rounds", 3, "number of rounds")
		repeat    = f.String("repeat", "", "limit the rounds after the first to these `names` of systems, of workloads, or of both")
		install   = f.Bool("install", false, "first install the servers that the prefix lacks, with micromamba and go install")
		profiles  = f.String("cpuprofile", "", "`directory` for a CPU profile of each round, of this process and of bourse's servers")
		out       = f.String("out", "last-run.json", "`file` for the results")
		saved     = f.String("report", "", "measure nothing, and print the report of these comma-separated `files` of results")
		charts    = f.String("charts", "", "with -report: also write the SVG charts into this `directory`")
		docs      = f.Bool("docs", false, "with -report: write the results, the tables and the charts into the repository")
	)
	switch err := f.Parse(args); {
	case err != nil:
		return err
	case f.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	case *saved != "":
		return reportSaved(*saved, *charts, *docs, stdout)
	case *docs || *charts != "":
		return errors.New("-docs needs -report, and so does -charts")
	case *rounds < 1:
		return errors.New("-rounds must be positive")
	case *targets && (s.fsync != 0 || s.hop != 0):
		return errors.New("-targets has its own delays, so leave out -fsync and -hop")
	case *targets:
		s.fsync = results.TargetFsync
	}

	plan, err := s.plan()
	if err != nil {
		return err
	}
	plan.Rounds = *rounds
	plan.Log = stderr
	plan.Selects, err = selection(*systems, *workloads)
	if err == nil {
		plan.Repeats, err = repetition(*repeat)
	}
	if err != nil {
		return err
	}
	plan.Profiles, err = absolute(*profiles)
	if err == nil && plan.Profiles != "" {
		err = os.MkdirAll(plan.Profiles, 0o755)
	}
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Dir(*out)); err != nil {
		return fmt.Errorf("-out: %w", err)
	}
	plans := []runner.Plan{plan}
	if *targets {
		plans, err = targetPlans(plan, results.DiskModel(s.disk))
		if err != nil {
			return err
		}
	}
	if *install {
		if err := plan.Programs.Install(ctx, stderr); err != nil {
			fmt.Fprintln(stderr, "peers: not all servers were installed:", err)
		}
	}
	machine, err := plan.Machine()
	if err != nil {
		return err
	}
	fmt.Fprintln(stderr, machine)
	if strings.Contains(machine, "tmpfs") {
		fmt.Fprintln(stderr, "peers: -dir is in memory, where an fsync takes no time besides the delay of -fsync")
	}
	if s.fsync+s.hop > 0 && os.Geteuid() != 0 {
		fmt.Fprintln(stderr, "peers: without root, the delays are longer than stated while all CPUs are busy")
	}
	// If the kernel refuses the delay, that is one error, and not a failure of each system.
	if err := delay.SetDisk(delay.Disk{Fsync: s.fsync}); err != nil {
		return err
	}
	rec := recorder{path: *out, command: command(f, "go run ."), machine: machine, targets: *targets}
	err = rec.runAll(ctx, plans)
	fmt.Fprint(stdout, report.Markdown(rec.finished))
	return err
}

func reportSaved(paths, charts string, docs bool, stdout io.Writer) error {
	runs, err := results.Load(strings.Split(paths, ",")...)
	if err == nil && charts != "" {
		err = report.WriteCharts(charts, runs)
	}
	if err != nil {
		return err
	}
	if docs {
		return report.WriteDocs(repository, runs)
	}
	_, err = fmt.Fprint(stdout, report.Markdown(runs))
	return err
}

// command returns the command that repeats a run. It leaves out the given flags, and the paths, which mean nothing on another machine.
func command(f *flag.FlagSet, program string, without ...string) string {
	words := []string{program}
	f.Visit(func(set *flag.Flag) {
		if slices.Contains([]string{"dir", "servers", "install", "cpuprofile", "out"}, set.Name) || slices.Contains(without, set.Name) {
			return
		}
		value := set.Value.String()
		if strings.ContainsAny(value, "*?[") {
			value = "'" + value + "'"
		}
		words = append(words, fmt.Sprintf("-%s=%s", set.Name, value))
	})
	return strings.Join(words, " ")
}
