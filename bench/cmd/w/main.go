// W runs bourse's benchmarks and prints the results as Markdown tables. Each table also shows the two baselines, the floor and the bare
// log, from the same run.
//
//	go run ./bench/cmd/w
//	go run ./bench/cmd/w -check
//	go run ./bench/cmd/w -backlog 1000000
//	go run ./bench/cmd/w -only W2/Next -profiles .
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/boursemq/bourse/bench"
)

type options struct {
	config   bench.Config
	parent   string
	rounds   int
	seconds  float64
	only     string
	check    bool
	share    float64
	profiles string
	backlog  int
}

func main() {
	var o options
	flag.StringVar(&o.parent, "dir", "", "create the data in this `directory`; default: the temporary directory, if it is on a disk")
	flag.IntVar(&o.rounds, "rounds", 0, "measured runs per scenario and side; the tables show medians; default 15, or 5 with -backlog")
	flag.Float64Var(&o.seconds, "seconds", 0.5, "length of one run in seconds; on a shared machine, many short runs "+
		"give better results than a few long ones")
	flag.StringVar(&o.only, "only", "", "run only the scenarios whose names start with one of these `prefixes`, separated by commas; "+
		"$ stands for the end of a name; default: all")
	flag.Float64Var(&o.share, "share", 1, "factor for the bounds of -check; a value below 1 relaxes them on a shared machine")
	flag.BoolVar(&o.check, "check", false, "fail if the throughput of W1 or W2 is below 0.6 of the floor's, or of W6 below 0.12, "+
		"or if W4 takes more than 1.5 times as long as the floor")
	flag.StringVar(&o.profiles, "profiles", "", "run only the broker, and write profiles to this `directory`")
	flag.IntVar(&o.backlog, "backlog", 0, "instead of the scenarios, measure a queue of this many `messages`: fill it, drain it, "+
		"and publish and consume while they wait; -check then fails if filling or draining is below 0.5 of the floor, "+
		"or the rest below 0.8 of its throughput with an empty queue")
	flag.IntVar(&o.config.InFlight, "inflight", 0, "maximum unconfirmed publishes per publisher; default 1000")
	flag.IntVar(&o.config.Payload, "payload", 0, "size of a message body in bytes; default 1024")
	flag.IntVar(&o.config.Prefetch, "prefetch", 0, "prefetch limit of each consumer; default 1000")
	flag.IntVar(&o.config.Batch, "batch", 0, "messages per batch in W6; default 256")
	flag.Parse()
	o.config.Duration = time.Duration(o.seconds * float64(time.Second))
	o.config.Messages = o.backlog
	if o.rounds == 0 {
		o.rounds = 15
		if o.backlog > 0 {
			o.rounds = 5
		}
	}
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(o options) (err error) {
	o.config.Dir, err = bench.Dir(o.parent)
	if err != nil {
		return err
	}
	defer os.RemoveAll(o.config.Dir)
	machine, err := bench.Probe(o.config.Dir)
	if err != nil {
		return err
	}
	b, err := bench.Open(o.config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	b.Header(os.Stdout, machine)
	if o.backlog > 0 {
		return backlogs(b, o)
	}
	if o.check && o.only == "" {
		o.only = strings.Join(checked(), ",")
	}
	var chosen []bench.Scenario
	for _, s := range bench.Scenarios() {
		for name := range strings.SplitSeq(o.only, ",") {
			if strings.HasPrefix(s.Name+"$", name) {
				chosen = append(chosen, s)
				break
			}
		}
	}
	if o.profiles != "" {
		return profile(b, chosen, o.profiles)
	}
	var results []bench.Result
	for _, s := range chosen {
		rounds, err := afterWarmUp(o.rounds, func() (bench.Round, error) { return b.Round(s) })
		if err != nil {
			return err
		}
		results = append(results, bench.Result{Scenario: s, Rounds: rounds})
	}
	fmt.Printf("Medians of %d rounds after a warm-up round. Floor, bourse and bare log run in turn, %g s each.\n\n", o.rounds, o.seconds)
	bench.WriteTables(os.Stdout, results)
	if o.check {
		return check(results, o.share)
	}
	return nil
}

// afterWarmUp returns the results of n rounds. One more round comes first, and only warms up the files.
func afterWarmUp[R any](n int, round func() (R, error)) ([]R, error) {
	all := make([]R, n+1)
	for i := range all {
		var err error
		all[i], err = round()
		if err != nil {
			return nil, err
		}
	}
	return all[1:], nil
}

// backlogs measures a deep queue.
func backlogs(b *bench.Bench, o options) error {
	rounds, err := afterWarmUp(o.rounds, func() (bench.Backlog, error) { return b.Backlog(o.backlog) })
	if err != nil {
		return err
	}
	all := bench.Backlogs(rounds)
	fmt.Printf("Medians of %d rounds after a warm-up round, with a backlog of %d messages. W2/Next runs for %g s.\n\n",
		o.rounds, o.backlog, o.seconds)
	all.Write(os.Stdout)
	if o.check {
		return all.Check(o.share)
	}
	return nil
}

// bounds are the limits of -check: the lowest share of the floor's rate, or the highest multiple of its time.
var bounds = []struct {
	name  string
	bound float64
}{{"W1/PublishAsync", 0.6}, {"W2/Next", 0.6}, {"W4", 1.5}, {"W6/Batch", 0.12}}

func checked() (names []string) {
	for _, b := range bounds {
		names = append(names, b.name)
	}
	return names
}

func check(results []bench.Result, share float64) (err error) {
	for _, r := range results {
		for _, b := range bounds {
			ratio, bound := r.Ratio(), b.bound*share
			if r.Scenario.Latency {
				bound = b.bound / share
			}
			switch {
			case r.Scenario.Name != b.name:
			case r.Scenario.Latency && ratio > bound:
				err = errors.Join(err, fmt.Errorf("%s takes %.2f times the floor's time, bound %.2f", b.name, ratio, bound))
			case !r.Scenario.Latency && ratio < bound:
				err = errors.Join(err, fmt.Errorf("%s reaches %.2f of the floor, bound %.2f", b.name, ratio, bound))
			}
		}
	}
	return err
}

// profile runs each scenario once on the broker and writes the profiles.
func profile(b *bench.Bench, scenarios []bench.Scenario, dir string) error {
	runtime.SetMutexProfileFraction(5)
	runtime.SetBlockProfileRate(10_000)
	for _, s := range scenarios {
		name := filepath.Join(dir, strings.ReplaceAll(s.Name, "/", "-"))
		f, err := os.Create(name + "-cpu.prof")
		if err != nil {
			return err
		}
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
		sample, err := b.Run(s, bench.Broker)
		pprof.StopCPUProfile()
		if err := errors.Join(err, f.Close(), b.Reset()); err != nil {
			return err
		}
		fmt.Printf("%s: %.0f msgs/s, %.2f us/msg, p50 %v\n", s.Name, sample.Rate(), sample.MicrosPerMessage(), sample.P50)
	}
	for _, kind := range []string{"allocs", "mutex", "block"} {
		f, err := os.Create(filepath.Join(dir, kind+".prof"))
		if err != nil {
			return err
		}
		if err := errors.Join(pprof.Lookup(kind).WriteTo(f, 0), f.Close()); err != nil {
			return err
		}
	}
	return nil
}
