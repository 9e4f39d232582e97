// Jobqueue is an example of a durable job queue. It parses every Go file in a directory tree, with one job per file, and prints the
// totals. You can kill it at any time: the next run resumes the work and arrives at the same totals. The one exception is that a file
// counts as failed if the program is killed four times while parsing it.
//
//	go run ./examples/jobqueue [-dir jobqueue-data] [-workers N] [-urgent GLOB] [-kill-after N] [-all] [FOLDER]
//
// FOLDER defaults to the source of the standard library. Try running it a few times with -kill-after 2000.
//
// A file that does not parse is retried and then dead-lettered. The standard library has such files on purpose, to test Go's own tools.
// The output counts the dead letters, and lists the first three with their errors (all of them with -all).
//
// It uses these queues, in plan.go, work.go and collect.go:
//
//	bookmark   one message that records which files have been enqueued
//	jobs       one message per file, with a higher priority for urgent files
//	results    one message per parsed file, with its counts and checksum
//	failed     jobs that exhausted their retries, routed here by the exchange "dead"
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"runtime"
	"time"

	"github.com/boursemq/bourse"
)

// topology lists all declarations. Declaring them again at every start costs nothing.
var topology = []bourse.Declaration{
	bourse.Queue{Name: "bookmark", MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline},
	// The handler chooses the delay of a retry. With a Retry backoff, a job that two kills in a row have hit would wait half a minute.
	bourse.Queue{Name: "jobs", Priorities: 2, MaxRetries: 3, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
	// Results are not acked until the end. They are redelivered however often the program is
	// killed before that.
	bourse.Queue{Name: "results", MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline},
	bourse.Queue{Name: "failed", MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline},
	bourse.Exchange{Name: "dead", Kind: bourse.Fanout},
	bourse.Binding{Exchange: "dead", Queue: "failed"},
}

// options holds the command-line options. Only the test sets chunk and killQueued.
type options struct {
	dir        string
	folder     string // absolute; empty: the folder of an unfinished run, or else the standard library
	urgent     string
	workers    int
	killAfter  int // jobs done
	all        bool
	chunk      int // jobs published between two bookmarks
	killQueued int // jobs queued
}

func main() {
	opts := options{chunk: 500}
	flag.StringVar(&opts.dir, "dir", "jobqueue-data", "the broker's data directory")
	flag.IntVar(&opts.workers, "workers", runtime.NumCPU(), "number of concurrent jobs")
	flag.StringVar(&opts.urgent, "urgent", "", "parse files first whose path or name matches this `glob`, such as 'net/http/*'")
	flag.IntVar(&opts.killAfter, "kill-after", 0, "kill this process (SIGKILL) after `N` jobs")
	flag.BoolVar(&opts.all, "all", false, "list every file that failed, not only the first three")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	err := opts.complete(flag.Args())
	if err == nil {
		err = run(ctx, opts, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "jobqueue:", err)
		os.Exit(1)
	}
}

func (o *options) complete(args []string) (err error) {
	if _, err := path.Match(o.urgent, ""); err != nil || o.workers < 1 || len(args) > 1 {
		flag.Usage()
		return errors.New("invalid command line, see the usage above")
	}
	if len(args) == 1 {
		o.folder, err = filepath.Abs(args[0])
		if err == nil {
			o.folder, err = filepath.EvalSymlinks(o.folder)
		}
		if err == nil {
			err = isFolder(o.folder)
		}
	}
	return err
}

func isFolder(name string) error {
	info, err := os.Stat(name)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a folder", name)
	}
	return err
}

// run does the remaining work, and prints the totals when all of it is done.
func run(ctx context.Context, opts options, out io.Writer) (err error) {
	started := time.Now()
	logger := slog.New(withoutFailures{slog.Default().Handler()})
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: opts.dir, Logger: logger})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	if _, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, topology...); err != nil {
		return err
	}
	p, err := openPlan(ctx, b, opts)
	if err != nil {
		return err
	}
	c, err := openCollector(ctx, b)
	if err != nil {
		return err
	}
	defer c.close()
	if p.resumed {
		fmt.Fprintf(out, "resuming: %s done, %s waiting\n", number(len(c.files)), number(p.mark.Queued-len(c.files)))
	}
	fmt.Fprintf(out, "folder   %s\n", p.mark.Folder)
	if err := p.enqueue(ctx, out); err != nil {
		return paused(ctx, c, p, err)
	}

	root, err := os.OpenRoot(p.mark.Folder)
	if err != nil {
		return err
	}
	defer root.Close()
	show := newProgress(out, p.mark.Queued, len(c.files))
	working, stopWork := context.WithCancel(ctx)
	worked := make(chan error, 1)
	go func() { // ends with stopWork, which run calls below
		worked <- b.Work(working, "jobs", parseFile(b, root), bourse.WorkOptions{Concurrency: opts.workers, Prefetch: opts.workers})
	}()
	err = c.until(ctx, p.mark.Queued, func(done int) {
		show.update(done)
		if opts.killAfter > 0 && show.now() >= opts.killAfter {
			show.end()
			fmt.Fprintf(out, "killing this process after %s jobs; run it again to resume\n", number(show.now()))
			killMyself()
		}
	}, worked)
	stopWork()
	err = errors.Join(err, <-worked)
	show.end()
	if err != nil {
		return paused(ctx, c, p, err)
	}
	opts.urgent = p.mark.Urgent // may come from an earlier run
	if err := report(context.WithoutCancel(ctx), out, b, c, opts, show, started); err != nil {
		return err
	}

	// Acking the bookmark ends the run: from then on the next run starts from the beginning, even if this one is killed while it cleans up.
	ctx = context.WithoutCancel(ctx)
	if err := p.at.AckSync(ctx); err != nil {
		return err
	}
	c.close()
	return deleteQueues(ctx, b)
}

// deleteQueues removes what a finished run has left. It purges the queues first, because the broker warns of a queue that is deleted with
// messages in it, which is usually a mistake.
func deleteQueues(ctx context.Context, b *bourse.Broker) error {
	for _, queue := range []string{"jobs", "results", "failed"} {
		if _, err := b.Purge(ctx, queue); err != nil {
			return err
		}
	}
	return b.Delete(ctx, topology...)
}

// paused returns a clearer error if the run was interrupted, and err if it failed.
func paused(ctx context.Context, c *collector, p *plan, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("interrupted with %s of %s jobs done; run it again to resume", number(len(c.files)), number(p.mark.Queued))
	}
	return err
}

// killMyself ends the process as kill -9 does: nothing is flushed, closed or deferred.
func killMyself() {
	self, err := os.FindProcess(os.Getpid())
	if err == nil {
		err = self.Kill()
	}
	if err != nil {
		panic(err)
	}
	select {} // wait for the signal to arrive
}
