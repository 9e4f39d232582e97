package main

// This file has a service like the README's, which this test binary runs under the name "service". Its output says what happens to jobs.

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/s3bucket"
)

const (
	poisonID    = "poison"
	crashStatus = 3

	servicePublishers = 8
)

var window = flag.Duration("window", 0, "for a service: how long its queue keeps finished jobs, and its bucket the past; 0: the defaults")

// mode is what a service does once its broker is open.
type mode string

const (
	busy    mode = "busy"    // it publishes and runs jobs until SIGTERM
	drains  mode = "drains"  // it runs jobs until none is left
	fails   mode = "fails"   // it closes its broker, and exits with an error
	crashes mode = "crashes" // it exits without closing its broker
)

func serviceMain() {
	flag.Parse()
	if err := runService(mode(flag.Arg(0)), flag.Arg(1), flag.Arg(2)); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

func runService(does mode, url, dir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	bucket, err := s3bucket.Open(url)
	if err != nil {
		return err
	}
	offsite := bourse.Offsite{Bucket: bucket, Wait: true, Keep: *window}
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, Offsite: offsite})
	if err != nil {
		return err
	}
	defer b.Close()
	mail := bourse.JobQueue("mail")
	mail.History.Window = cmp.Or(*window, mail.History.Window)
	if err := b.Declare(ctx, mail); err != nil {
		return err
	}
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, syscall.SIGUSR1)
	go func() { // ends with the process
		<-asked
		if err := printHoldings(ctx, bucket, dir); err != nil {
			log.Fatal(err)
		}
	}()
	switch does {
	case busy:
		for range servicePublishers {
			go publishJobs(ctx, b) // ends with the process
		}
	case drains:
		go stopWhenDrained(ctx, b, stop) // likewise
	case fails:
		return fmt.Errorf("this release %s", does)
	case crashes:
		os.Exit(crashStatus)
	}
	// With this grace no job is cancelled, however slow the machine is.
	return b.Work(ctx, "mail", runJob, bourse.WorkOptions{Concurrency: 32, Grace: testenv.Limit})
}

// publishJobs delays half of its jobs, since the loss of a job that has already run would not show.
func publishJobs(ctx context.Context, b *bourse.Broker) {
	for n := 0; ctx.Err() == nil; n++ {
		id, err := b.Enqueue(ctx, "mail", bourse.Message{Delay: time.Duration(n%2) * 3 * time.Second})
		if err == nil {
			fmt.Println("job confirmed", id)
		}
		time.Sleep(rand.N(100 * time.Millisecond))
	}
}

func runJob(_ context.Context, d *bourse.Delivery) error {
	fmt.Println("job started", d.ID)
	if d.Failures > 0 {
		fmt.Println("job retried", d.ID)
	}
	if d.ID == poisonID {
		os.Exit(crashStatus)
	}
	time.Sleep(rand.N(500 * time.Millisecond))
	fmt.Println("job succeeded", d.ID)
	return nil
}

func stopWhenDrained(ctx context.Context, b *bourse.Broker, stop func()) {
	for range time.Tick(100 * time.Millisecond) {
		s, err := b.CurrentStats(ctx, "mail")
		if err == nil && s.Ready+s.Unacked+s.Delayed+s.Dying == 0 {
			stop()
			return
		}
	}
}

// service is the instances that have had one prefix of the bucket.
type service struct {
	*machine
	t         *testing.T
	url       string
	options   []string
	instances []*process
	broken    atomic.Bool // see insertLink

	// The lost instances were killed or paused, so their jobs may run again. Their heirs came next, and get those jobs with a failure.
	lost, heirs []*process
}

func (m *machine) newService(t *testing.T) *service {
	return &service{machine: m, t: t, url: "s3://jobs/" + t.Name()}
}

// launch starts an instance on an empty directory.
func (s *service) launch(does mode) *process {
	p := s.start(s.t, filepath.Join(s.bin, "service"), slices.Concat(s.options, []string{string(does), s.url, s.t.TempDir()})...)
	s.instances = append(s.instances, p)
	return p
}

// await waits until the output of p has text n times.
func (s *service) await(p *process, n int, text string) {
	testenv.Until(s.t, func() bool {
		time.Sleep(50 * time.Millisecond) // Reading the output without a pause would take the CPU from the processes.
		exited := p.hasExited()
		output := p.output()
		found := strings.Count(output, text) >= n
		if exited && !found {
			s.t.Fatalf("an instance has exited before it printed %q:\n%s", text, jobEvent.ReplaceAllString(output, ""))
		}
		return found
	}, text)
}

// awaitLoad waits until p has confirmed and run some jobs.
func (s *service) awaitLoad(p *process) {
	s.await(p, 100, "job confirmed")
	s.await(p, 100, "job succeeded")
}

// status waits for the end of p, and returns its exit status.
func (s *service) status(p *process) int {
	testenv.Until(s.t, p.hasExited, "the end of an instance")
	return p.cmd.ProcessState.ExitCode()
}

var jobEvent = regexp.MustCompile(`(?m)^job (\w+) (\S+)\n`)

// count returns for each job how often the instances have printed an event, apart from some.
func (s *service) count(event string, except ...*process) map[string]int {
	counts := map[string]int{}
	for _, p := range s.instances {
		if slices.Contains(except, p) {
			continue
		}
		for _, match := range jobEvent.FindAllStringSubmatch(p.output(), -1) {
			if match[1] == event {
				counts[match[2]]++
			}
		}
	}
	return counts
}

// sideBySide runs subtests at once. They mostly wait for leases, and t.Parallel would run only one for each CPU.
func sideBySide(t *testing.T, tests map[string]func(*testing.T)) {
	var all sync.WaitGroup
	for name, test := range tests {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}
