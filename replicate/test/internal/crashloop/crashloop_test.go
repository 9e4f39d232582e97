// Package crashloop tests that sound jobs outlive a release that crashes by itself, wherever the program runs.
package crashloop

// Goal: such a release costs a job at most two crashes, and the wait that ensures this harms nothing else. Method: each case runs at each
// site, with the default timers.

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/bubble"
)

var long = flag.Bool("long", false, "run all cases in clusters too, with more restarts, and the test with real processes")

var quiet = slog.New(slog.DiscardHandler)

const (
	queue      = "mail"
	soundJobs  = 6
	jobTakes   = 2 * time.Second
	crashAfter = 700 * time.Millisecond // from StartWork
	recovery   = 2 * time.Minute        // from the rollback
	hangLimit  = 5 * time.Minute
	guilty     = "guilty" // the ID of the job that ends its process
	blame      = "it probably ends its process"
)

// lifeOfABadRelease is the time from StartWork to the crash. A cluster requeues the jobs of its previous run only at its next ticks, and
// the release must get them again.
func lifeOfABadRelease(cluster bool) time.Duration {
	if cluster {
		return crashAfter + 3*time.Second
	}
	return crashAfter
}

var cases = []struct {
	name string
	run  func(*program)
}{
	{"a loop of 8 minutes", func(p *program) { p.rollBackAfter(8 * time.Minute) }},
	{"a loop of 15 hours", func(p *program) { p.rollBackAfter(15 * time.Hour) }},
	{"a release that panics and closes its broker", (*program).panicInALoop},
	{"a guilty job", (*program).parkTheGuiltyJob},
	{"a worker under cron", (*program).runUnderCron},
	{"a crash ends the waiver", (*program).crashUnderCron},
	{"a waiting suspect holds no handler", (*program).passWaitingSuspects},
	{"a queue without a backoff", (*program).keepOrder},
	{"a leak", (*program).leak},
	{"suspects of an earlier release", (*program).promoteOldSuspects},
	{"a suspect that is about to expire", (*program).runBeforeExpiry},
}

func TestCrashLoops(t *testing.T) {
	for _, s := range sites {
		for i, c := range cases {
			t.Run(s.name+"/"+c.name, func(t *testing.T) {
				if inCI := !s.cluster || i == 0 && !s.runsOn; !inCI && !*long { // clusters take seconds for each case
					t.Skip("needs -long")
				}
				if s.cluster && !*long {
					testenv.NotQuick(t)
				}
				bubble.Run(t, func(t *testing.T) {
					t.Cleanup(func() { time.Sleep(time.Minute) }) // for the goroutines that wait for a last timeout
					c.run(&program{T: t, site: s, start: s.open(t), takes: jobTakes, handlers: 8})
				})
			})
		}
	}
}

// program is a worker, and what its handlers have seen over all its runs.
type program struct {
	*testing.T
	site
	start    func() process
	takes    time.Duration // each job, in the runs that start from now on
	handlers int

	mu       sync.Mutex
	started  []string       // the IDs of the jobs that the last run has started
	failures map[string]int // of the jobs that are done
	poisoned bool           // the last run has started the guilty job
}

func within(limit time.Duration, ok func() bool) bool {
	for end := time.Now().Add(limit); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// operate runs the program without a worker, as a tool of an operator does.
func (p *program) operate(f func(b *bourse.Broker)) {
	process := p.start()
	defer process.close()
	f(process.brokers[0])
}

func soundIDs() (ids []string) {
	for i := range soundJobs {
		ids = append(ids, fmt.Sprint("sound-", i))
	}
	return ids
}

func (p *program) fill(q bourse.Queue, ids ...string) {
	p.failures = map[string]int{}
	p.operate(func(b *bourse.Broker) {
		require.NoError(p, b.Declare(p.Context(), q))
		p.enqueue(b, ids...)
	})
}

func (p *program) enqueue(b *bourse.Broker, ids ...string) {
	for _, id := range ids {
		_, err := b.Enqueue(p.Context(), queue, bourse.Message{ID: id})
		require.NoError(p, err)
	}
}

// see calls f with the lock held.
func see[T any](p *program, f func() T) T {
	p.mu.Lock()
	defer p.mu.Unlock()
	return f()
}

func (p *program) startedJobs() []string {
	return see(p, func() []string { return slices.Clone(p.started) })
}

func (p *program) allDone() bool {
	return see(p, func() bool {
		return !slices.ContainsFunc(soundIDs(), func(id string) bool { _, done := p.failures[id]; return !done })
	})
}

// work starts a run of the program in which that many of its brokers work, or all.
func (p *program) work(workers int) process {
	run, takes := p.start(), p.takes
	p.Cleanup(run.close) // or a case that fails would hang its bubble
	p.mu.Lock()
	p.started = nil
	p.poisoned = false
	p.mu.Unlock()
	alive, end := context.WithCancel(p.Context())
	handle := func(ctx context.Context, d *bourse.Delivery) error {
		p.mu.Lock()
		p.started = append(p.started, d.ID)
		p.poisoned = p.poisoned || d.ID == guilty
		p.mu.Unlock()
		err := brokertest.Takes(ctx, takes)
		p.mu.Lock()
		defer p.mu.Unlock()
		if err == nil && alive.Err() == nil {
			p.failures[d.ID] = d.Failures
		}
		return err
	}
	for _, b := range run.brokers[:min(workers, len(run.brokers))] {
		_, err := b.StartWork(p.Context(), queue, handle, bourse.WorkOptions{Concurrency: p.handlers})
		require.NoError(p, err)
	}
	return process{brokers: run.brokers, kill: func() { end(); run.kill() }}
}

const everyBroker = 3

// crashLoop starts a release that crashes by itself, again and again for that long.
func (p *program) crashLoop(length time.Duration, starts int) {
	p.takes = time.Hour
	defer func() { p.takes = jobTakes }()
	for range starts {
		next := time.Now().Add(length / time.Duration(starts))
		run := p.work(everyBroker)
		time.Sleep(lifeOfABadRelease(p.cluster))
		run.kill()
		time.Sleep(time.Until(next) + 1)
	}
}

// crashWithAllJobs ends a run in which all sound jobs have started.
func (p *program) crashWithAllJobs() {
	p.takes = time.Hour
	run := p.work(1)
	require.True(p, within(recovery, func() bool { return len(p.startedJobs()) == soundJobs }))
	run.kill()
	p.takes = jobTakes
}

// makeSuspects has the sound jobs in two crashes. Only a server learns of the second one before the next run.
func (p *program) makeSuspects(q bourse.Queue) {
	p.fill(q, soundIDs()...)
	p.crashWithAllJobs()
	p.crashWithAllJobs()
	time.Sleep(time.Minute)
}

// requireUnharmed checks that the sound jobs are done after two crashes, and that only those jobs are parked.
func (p *program) requireUnharmed(b *bourse.Broker, parked ...string) {
	for _, id := range soundIDs() {
		failures := see(p, func() int { return p.failures[id] })
		require.Equal(p, 2, failures, "the failures of %s", id)
	}
	require.ElementsMatch(p, parked, brokertest.IDs(p.T, b, bourse.ParkingQueue))
}

func (p *program) requireNoBlame(b *bourse.Broker) {
	for _, id := range soundIDs() {
		job, err := b.Job(p.Context(), queue, id)
		require.NoError(p, err)
		require.NotContains(p, fmt.Sprint(job.Error, job.Attempts), blame)
	}
	require.NotContains(p, fmt.Sprint(inspect.Stats(p.T, b).JobProblems), blame)
}

// rollBack starts the sound release, which must finish all sound jobs in time.
func (p *program) rollBack() {
	began := time.Now()
	run := p.work(everyBroker)
	defer run.close()
	p.requireNoBlame(run.brokers[0])
	require.True(p, within(recovery-time.Since(began), p.allDone), "the jobs have not run within %v", recovery)
	p.Logf("all jobs were done %v after the rollback", time.Since(began))
	p.requireUnharmed(run.brokers[0])
}

func (p *program) rollBackAfter(length time.Duration) {
	if p.runsOn && length > time.Hour {
		p.Skip("the servers would have to run all that time")
	}
	starts := 10
	switch {
	case *long && p.cluster:
		starts = 40
	case *long:
		starts = 200
	}
	p.fill(bourse.JobQueue(queue), soundIDs()...)
	p.crashLoop(length, starts)
	p.rollBack()
}

// panicInALoop has a release that ends in order as far as its broker can tell, except for the panic.
func (p *program) panicInALoop() {
	p.fill(bourse.JobQueue(queue), soundIDs()...)
	for range 8 {
		require.PanicsWithValue(p, "bad release", func() {
			run := p.start()
			defer run.close()
			sub, err := run.brokers[0].Subscribe(p.Context(), queue, bourse.SubscribeOptions{})
			require.NoError(p, err)
			defer sub.Close()
			life, cancel := context.WithTimeout(p.Context(), crashAfter)
			defer cancel()
			for err == nil {
				_, err = sub.Next(life)
			}
			panic("bad release")
		})
		time.Sleep(20 * time.Second)
	}
	p.rollBack()
}

// parkTheGuiltyJob has such a job in the crash loop too.
func (p *program) parkTheGuiltyJob() {
	q, longestWait := bourse.JobQueue(queue), 13*time.Hour
	if p.cluster || !*long { // hours cost too much
		q.MaxCrashes = 4
		longestWait = 10 * time.Minute
	}
	p.fill(q, append(soundIDs(), guilty)...)
	p.crashLoop(4*time.Minute, 8)
	// With three crashes, a suspect has its process to itself for a second. A longer sound job could share the last crash by chance, and
	// the guilty job would rightly get another attempt.
	p.takes = time.Second / 2
	for crashes := 2; crashes < q.MaxCrashes; crashes++ {
		run := p.work(1)
		require.True(p, within(longestWait, func() bool { return see(p, func() bool { return p.poisoned }) }), "after crash %d", crashes)
		run.kill()
	}
	run := p.work(1)
	defer run.close()
	b := run.brokers[0]
	require.True(p, within(recovery, func() bool { return len(brokertest.IDs(p.T, b, bourse.ParkingQueue)) > 0 }), "no job is parked")
	require.True(p, within(longestWait, p.allDone)) // a job that ran beside the guilty one has a third crash, and waits for minutes
	require.Equal(p, []string{guilty}, brokertest.IDs(p.T, b, bourse.ParkingQueue))
	require.NotContains(p, p.startedJobs(), guilty)
	job, err := b.Job(p.Context(), queue, guilty)
	require.NoError(p, err)
	require.Contains(p, job.Error, blame)
}

// cronRun runs the worker for 20 seconds of a minute.
func (p *program) cronRun() {
	run := p.work(everyBroker)
	time.Sleep(20 * time.Second)
	run.close()
	time.Sleep(40 * time.Second)
}

func (p *program) runUnderCron() {
	p.makeSuspects(bourse.JobQueue(queue))
	for range p.servers {
		p.cronRun()
		require.Empty(p, p.startedJobs(), "the run before this one has crashed")
	}
	p.operate(func(*bourse.Broker) {}) // a run without a worker changes nothing
	p.cronRun()
	require.True(p, p.allDone())
	p.operate(func(b *bourse.Broker) { p.requireUnharmed(b) })
}

// crashUnderCron has a bad release follow a run that has earned a waiver. Only its first run at each server may start the suspects.
func (p *program) crashUnderCron() {
	p.makeSuspects(bourse.JobQueue(queue))
	p.cronRun()
	runsWithSuspects := 0
	for range 6 {
		p.operate(p.promoteAll)
		p.crashLoop(20*time.Second, 1)
		runsWithSuspects += min(len(p.startedJobs()), 1)
	}
	require.LessOrEqual(p, runsWithSuspects, 1)
}

func (p *program) promoteAll(b *bourse.Broker) {
	for _, id := range soundIDs() {
		job, err := b.Job(p.Context(), queue, id)
		require.NoError(p, err)
		if job.State == bourse.JobRetrying {
			require.NoError(p, b.Promote(p.Context(), job.Locator))
		}
	}
}

func (p *program) passWaitingSuspects() {
	q := bourse.JobQueue(queue)
	p.makeSuspects(q)
	q.AckDeadline = jobTakes + time.Second
	p.operate(func(b *bourse.Broker) {
		require.NoError(p, b.Update(p.Context(), q))
		p.enqueue(b, "fresh")
		require.True(p, within(recovery, func() bool { return brokertest.Stats(p, b, queue).Ready == soundJobs+1 }))
	})
	p.handlers = 1
	run := p.work(1)
	defer run.close()
	require.True(p, within(time.Second, func() bool { return len(p.startedJobs()) > 0 }))
	require.Equal(p, []string{"fresh"}, p.startedJobs())
	require.True(p, within(recovery, p.allDone))
	p.requireUnharmed(run.brokers[0])
	require.Zero(p, brokertest.Stats(p, run.brokers[0], queue).TimedOut)
}

func (p *program) keepOrder() {
	p.makeSuspects(bourse.Queue{Name: queue})
	p.handlers = 1
	run := p.work(1)
	defer run.close()
	require.True(p, within(soundJobs*jobTakes+5*time.Second, p.allDone))
	require.Equal(p, soundIDs(), p.startedJobs())
}

// leak has a release that never lives for more than two minutes.
func (p *program) leak() {
	p.makeSuspects(bourse.JobQueue(queue))
	run := p.work(everyBroker)
	time.Sleep(2 * time.Minute)
	run.kill()
	require.True(p, p.allDone())
	p.operate(func(b *bourse.Broker) { p.requireUnharmed(b) })
}

// promoteOldSuspects gives the jobs the third crash that old logs have charged at once. Here that takes a longer life.
func (p *program) promoteOldSuspects() {
	p.makeSuspects(bourse.JobQueue(queue))
	p.crashWithAllJobs()
	run := p.work(everyBroker)
	defer run.close()
	time.Sleep(recovery)
	require.Empty(p, p.startedJobs(), "they wait for at least 2.5 minutes")
	p.promoteAll(run.brokers[0])
	require.True(p, within(soundJobs*jobTakes+2*time.Second, p.allDone))
}

func (p *program) runBeforeExpiry() {
	q := bourse.JobQueue(queue)
	q.TTL = 3 * time.Minute
	expiry := time.Now().Add(q.TTL) // or a few seconds later, since a cluster has to start
	p.makeSuspects(q)
	p.operate(func(b *bourse.Broker) { // the wait after the second crash begins when that is known
		require.True(p, within(recovery, func() bool { return brokertest.Stats(p, b, queue).Unacked == 0 }))
	})
	time.Sleep(time.Until(expiry) - 20*time.Second)
	p.rollBack()
}
