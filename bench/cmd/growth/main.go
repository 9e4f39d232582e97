// Growth measures how costs scale with the number of queues, messages and other objects. At 1×, 10× and 100× a base size it reports the
// time per operation, the memory and log bytes per object, the directory size and the time to open. Growth of more than 25% is marked.
//
// The operation is a publish, a Get and an ack with an empty body, unless objectKinds names another. Delays, TTLs, groups, IDs, statuses
// and queues are indexed in trees, and consumers in a heap, so their cost grows logarithmically, and with CPU cache misses.
//
//	go run ./bench/cmd/growth
//	go run ./bench/cmd/growth -only purge,delete -check
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/boursemq/bourse"
)

type options struct {
	dir    string
	only   string
	part   int
	rounds int
	check  bool
}

func main() {
	var o options
	flag.StringVar(&o.dir, "dir", "", "create the data in this `directory`; default: the temporary directory")
	flag.StringVar(&o.only, "only", "", "measure only these `things`, separated by commas; default: all")
	flag.IntVar(&o.part, "part", 1, "divide all sizes by this `number`")
	flag.IntVar(&o.rounds, "rounds", 50, "measured rounds of operations; the table shows the fastest")
	flag.BoolVar(&o.check, "check", false, "fail if an operation is more than 25% slower at 100 times the size, "+
		"35% for consumers and reply queues, or more than twice as slow for objects in search trees")
	flag.Parse()
	if err := run(o, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// steps are the sizes, as multiples of the first.
var steps = [...]int{1, 10, 100}

// allowed is the factor by which the time of an operation, or the memory or log of one object, may grow over all steps.
const allowed = 1.25

// allowedInTrees replaces allowed for operations on search trees. With a million elements a tree is 1.5 times as deep as with ten thousand,
// and no longer fits into the CPU cache.
const allowedInTrees = 2

// allowedNoisy replaces allowed for consumers and reply queues. They grow by about 1.15 on a quiet machine, and up to 1.3 on a shared one.
const allowedNoisy = 1.35

// figures holds the measurements at one size.
type figures struct {
	operation time.Duration // time of one operation, in the fastest round
	slower    float64       // median over the rounds of that time, divided by the time at the first size
	memory    float64       // bytes of heap for each object
	log       float64       // bytes of log for each object
	directory int64         // bytes of its files after Close
	open      time.Duration
}

func run(o options, out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	// Flush returns the errors of w.
	_, _ = fmt.Fprintln(w, "things\tcount\toperation\tgrows\tmemory each\tgrows\tlog each\tdirectory\topen\teach grows\t")
	var over []string
	for _, t := range objectKinds {
		if o.only != "" && !slices.Contains(strings.Split(o.only, ","), t.name) {
			continue
		}
		t.count = max(t.count/o.part, 1)
		all, err := measure(o, &t)
		if err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		for i, f := range all {
			slower, larger := f.slower, ratio(f.memory, all[0].memory)
			_, _ = fmt.Fprintf(w, "%s\t%d\t%v\t%s\t%.0f B\t%s\t%.0f B\t%d MiB\t%v\t%s\t\n", t.name, t.count*steps[i],
				f.operation.Round(10*time.Nanosecond), mark(slower), f.memory, mark(larger), f.log, f.directory>>20,
				f.open.Round(100*time.Microsecond), mark(ratio(float64(f.open)/float64(steps[i]), float64(all[0].open))))
			if i == len(all)-1 && slower > cmp.Or(t.allowed, allowed) {
				over = append(over, fmt.Sprintf("%s: an operation takes %.2f times as long", t.name, slower))
			}
		}
	}
	if err := w.Flush(); err != nil || !o.check || len(over) == 0 {
		return err
	}
	return errors.New(strings.Join(over, "\n"))
}

func ratio(now, first float64) float64 {
	if first <= 0 {
		return 1
	}
	return now / first
}

func mark(r float64) string {
	if r > allowed {
		return fmt.Sprintf("%.2f !", r)
	}
	return fmt.Sprintf("%.2f", r)
}

// measure fills a broker for each size. Operations are timed on in-memory brokers, since fsyncs would hide the broker's own work. The sizes
// alternate, so that a noisy machine affects all alike, and are compared within a round, since the fastest round is a matter of luck.
func measure(o options, t *objectKind) (all [len(steps)]figures, err error) {
	var sites []*fixture
	defer func() {
		for _, s := range sites {
			err = errors.Join(err, s.Close())
		}
	}()
	for i, step := range steps {
		all[i], err = measureFootprint(o, t, t.count*step)
		if err != nil {
			return all, err
		}
		s, err := newFixture(bourse.Options{}, t, t.count*step)
		if err != nil {
			return all, err
		}
		sites = append(sites, s)
	}
	var took [len(steps)][]time.Duration
	for round := range o.rounds + 1 {
		for i, s := range sites {
			begin := time.Now()
			n, err := t.operate(s)
			if err != nil {
				return all, err
			}
			if round > 0 { // the first one warms up
				took[i] = append(took[i], time.Since(begin)/time.Duration(n))
			}
			if err := t.restore(s); err != nil {
				return all, err
			}
		}
	}
	for i := range took {
		var ratios []float64
		for round, d := range took[i] {
			ratios = append(ratios, ratio(float64(d), float64(took[0][round])))
		}
		slices.Sort(ratios)
		all[i].operation = slices.Min(took[i])
		all[i].slower = ratios[len(ratios)/2]
	}
	return all, nil
}

// measureFootprint measures the memory and the log that n objects take, and the time to open a broker that has them.
func measureFootprint(o options, t *objectKind, n int) (f figures, err error) {
	dir, err := os.MkdirTemp(o.dir, "growth")
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	s, err := newFixture(bourse.Options{Dir: dir}, t, 0)
	if err != nil {
		return f, err
	}
	stats, err := s.StatsContext(ctx)
	if err != nil {
		return f, errors.Join(err, s.Close())
	}
	log := stats.Storage.Written
	heap := heapBytes()
	if err := t.fill(s, n); err != nil {
		return f, errors.Join(err, s.Close())
	}
	f.memory = float64(heapBytes()-heap) / float64(n)
	stats, err = s.StatsContext(ctx)
	if err != nil {
		return f, errors.Join(err, s.Close())
	}
	f.log = float64(stats.Storage.Written-log) / float64(n)
	if err := s.Close(); err != nil {
		return f, err
	}
	f.directory, err = bytesIn(dir)
	if err != nil {
		return f, err
	}
	begin := time.Now()
	b, err := bourse.NewBroker(context.Background(), bourse.Options{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return f, err
	}
	f.open = time.Since(begin)
	return f, b.Close()
}

func bytesIn(dir string) (n int64, err error) {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		info, err := file.Info()
		if err != nil {
			return 0, err
		}
		n += info.Size()
	}
	return n, err
}

func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // sync.Pool takes two collections to empty
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
