package jobtest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// This file crosses each way in which a handler ends, or fails to end, with each way in which its process stops. A job that always
// misbehaves must use up its retries, one for each run that has failed or overrun its timeout. The sound job behind it must run.
//
// A run that a graceful stop cuts short before its timeout is no failure, since nothing tells it from that of a long job.

// Process is one life of the process of a worker.
type Process struct {
	*bourse.Broker
	Kill func() // nothing that the broker does afterwards has an effect
}

// Deployment returns the function that starts the process of a worker, again after each stop. It is called in a synctest bubble.
type Deployment func(t *testing.T) (start func() Process)

const (
	runTimeout = 5 * time.Second
	runGrace   = 10 * time.Second // the default
	runRetries = 2
)

// moment says when a handler ends.
type moment struct {
	name  string
	after time.Duration // at the latest then it has failed
	wait  func(ctx context.Context, l *life)
}

var moments = []moment{
	{"in time", 3 * time.Second, func(ctx context.Context, _ *life) {
		select {
		case <-time.After(3 * time.Second):
		case <-ctx.Done():
		}
	}},
	{"at its timeout", runTimeout, func(ctx context.Context, _ *life) { <-ctx.Done() }},
	{"late, as the stop begins", runTimeout, func(_ context.Context, l *life) {
		time.Sleep(runTimeout + time.Second)
		<-l.stopping
	}},
	{"just after Grace", runTimeout, func(_ context.Context, l *life) {
		<-l.stopping
		time.Sleep(runGrace + time.Second/2)
	}},
	{"never", runTimeout, func(_ context.Context, l *life) { <-l.over }},
}

// ending says how a handler ends.
type ending struct {
	name string
	do   func() error
}

var endings = []ending{
	{"an error", func() error { return errors.New("planted") }},
	{"context.Canceled", func() error { return context.Canceled }},
	{"a panic", func() error { panic("planted") }},
	{"Goexit", func() error {
		runtime.Goexit()
		return nil
	}},
	{"RetryAfter", func() error { return bourse.RetryAfter(nil, time.Second) }},
	{"Reject", func() error { return bourse.Reject(nil) }},
}

// stop says how a process stops. The errors only say that handlers still run.
type stop struct {
	name   string
	uptime time.Duration // from the first run of the bad job
	grace  time.Duration // for how long handlers go on then
	kills  bool
	do     func(l *life)
}

const usualUptime = 7500 * time.Millisecond

var stops = []stop{
	{name: "Shutdown", uptime: usualUptime, grace: runGrace, do: shutDown},
	{name: "Shutdown before the timeout", uptime: 2 * time.Second, grace: runGrace, do: shutDown},
	{name: "Shutdown with a deadline", uptime: usualUptime, grace: 3 * time.Second, do: func(l *life) {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		_ = l.Shutdown(ctx)
	}},
	{name: "the context of Work", uptime: usualUptime, grace: runGrace, do: func(l *life) {
		l.cancel()
		<-l.worker.Done()
		_ = l.Close()
	}},
	{name: "the context of Work, then a kill", uptime: usualUptime, kills: true, do: func(l *life) {
		l.cancel()
		time.Sleep(time.Second / 4)
		l.Kill()
	}},
	{name: "Close", uptime: usualUptime, do: func(l *life) { _ = l.Close() }},
	{name: "a kill", uptime: usualUptime, kills: true, do: func(l *life) {
		time.Sleep(time.Second / 4) // or a delivery may be on its way, which counts a failure without a run
		l.Kill()
	}},
}

func shutDown(l *life) { _ = l.Shutdown(context.Background()) }

// variant changes the settings of a cell.
type variant struct {
	name  string
	apply func(c *cell)
}

var timeouts = []variant{
	{"WorkOptions.Timeout", func(c *cell) { c.opts.Timeout = runTimeout }},
	{"Message.Timeout", func(c *cell) { c.bad.Timeout = runTimeout }},
	{"Timeout middleware", func(c *cell) { c.opts.Middleware = bourse.Chain(bourse.Timeout(runTimeout)) }},
	{"AutoExtend", func(c *cell) {
		c.opts.AutoExtend = true
		c.opts.Timeout = runTimeout
	}},
	{"AckDeadline", func(c *cell) { c.queue.AckDeadline = runTimeout }},
}

var pools = []variant{
	{"plain", func(*cell) {}},
	{"history and backoff", func(c *cell) {
		c.queue.History = aDay
		c.queue.Retry = bourse.Backoff{Min: time.Second}
	}},
	{"AutoPrefetch", func(c *cell) { c.opts.AutoPrefetch = true }},
	{"HandleMany", func(c *cell) { c.many = true }},
	{"Prefetch", func(c *cell) {
		if !c.stop.kills { // a crash counts a failure for each prefetched job
			c.opts.Prefetch = 4
		}
	}},
}

// cell is one combination.
type cell struct {
	moment moment
	ending ending
	stop   stop
	queue  bourse.Queue
	opts   bourse.WorkOptions
	bad    bourse.Message
	many   bool

	mu    sync.Mutex // guards below
	runs  []run      // of the bad job
	sound int        // runs of the sound job
	risky int        // those of them that began during a stop, which may have cut them short
}

type run struct {
	began    time.Time
	failures int  // Delivery.Failures
	excused  bool // a graceful stop has cut it short before its timeout
}

// life is a Process with its Work.
type life struct {
	Process
	worker         *bourse.Worker
	cancel         context.CancelFunc
	stopping, over chan struct{}
}

// CrossStops runs one in every of the combinations. bubble must run a subtest in a synctest bubble.
func CrossStops(t *testing.T, every int, bubble func(t *testing.T, name string, f func(*testing.T)), deploy Deployment) {
	n := 0
	for _, m := range moments {
		for _, e := range endings {
			if m.after < runTimeout && e.name == "context.Canceled" {
				continue // that is how a sound handler stops
			}
			for _, s := range stops {
				for _, timeout := range timeouts {
					for _, pool := range pools {
						n++
						if n%every != 0 {
							continue
						}
						c := &cell{moment: m, ending: e, stop: s, bad: bourse.Message{ID: "bad"}}
						c.queue = bourse.Queue{Name: "q", MaxRetries: runRetries}
						timeout.apply(c)
						pool.apply(c)
						name := fmt.Sprintf("%s %s/%s/%s/%s", e.name, m.name, s.name, timeout.name, pool.name)
						bubble(t, name, func(t *testing.T) { c.check(t, deploy(t)) })
					}
				}
			}
		}
	}
}

var crossed = bourse.Kind[string]{Name: "crossed", Queue: "q"}

func (c *cell) check(t *testing.T, start func() Process) {
	p := start()
	require.NoError(t, p.Declare(t.Context(), c.queue))
	for _, m := range []bourse.Message{c.bad, {ID: "sound"}} {
		_, err := crossed.With(m).Enqueue(t.Context(), p.Broker, m.ID)
		require.NoError(t, err)
	}
	for lives := 0; c.live(t, p); lives++ {
		require.Less(t, lives, 2*runRetries+2, "the bad job does not use up its retries: %+v", c.ranSoFar())
		p = start()
	}
	failed := 0
	for _, r := range c.ranSoFar() {
		require.Equal(t, failed, r.failures, "%+v", c.ranSoFar())
		if !r.excused {
			failed++
		}
	}
	if c.ending.name != "Reject" {
		require.Equal(t, runRetries+1, failed, "%+v", c.ranSoFar())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	require.Positive(t, c.sound, "runs of the sound job")
	require.LessOrEqual(t, c.sound-c.risky, 1, "runs of the sound job")
}

// live runs a Work until the bad job has run for a while, and then stops p. It returns false if the queue is empty instead.
func (c *cell) live(t *testing.T, p Process) (again bool) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	l := &life{Process: p, cancel: cancel, stopping: make(chan struct{}), over: make(chan struct{})}
	t.Cleanup(func() { time.Sleep(2 * runGrace) }) // a bubble must not end while handlers sleep
	defer close(l.over)
	before := len(c.ranSoFar())
	var err error
	l.worker, err = p.StartWork(ctx, "q", c.handler(l), c.opts)
	require.NoError(t, err)
	for began := time.Now(); len(c.ranSoFar()) == before; time.Sleep(time.Second) {
		if s, _ := inspect.QueueStats(t, p.Broker, "q"); s.Name != "" && s.Ready+s.Delayed+s.Unacked+s.Dying == 0 {
			dead, err := p.Job(ctx, "q", "bad")
			require.NoError(t, err)
			require.Equal(t, bourse.JobDead, dead.State)
			require.NoError(t, p.Close())
			return false
		}
		require.Less(t, time.Since(began), 10*time.Minute, "nothing runs: %+v", c.ranSoFar())
	}
	time.Sleep(time.Until(c.ranSoFar()[before].began.Add(c.stop.uptime)))
	cut := time.Now().Add(c.stop.grace)
	close(l.stopping)
	c.stop.do(l)
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	last := &c.runs[len(c.runs)-1]
	last.excused = !c.stop.kills && last.began.Add(c.moment.after).After(cut)
	return true
}

func (c *cell) ranSoFar() []run {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]run(nil), c.runs...)
}

func (c *cell) handler(l *life) bourse.Handler {
	handle := func(ctx context.Context, id string, d *bourse.Delivery) error {
		if !c.noteRun(l, id, d) {
			return nil
		}
		c.moment.wait(ctx, l)
		return c.ending.do()
	}
	if !c.many {
		return bourse.Mux(crossed.Handle(handle))
	}
	return bourse.Mux(crossed.HandleMany(bourse.Many{Size: 1}, func(ctx context.Context, jobs []bourse.Job[string]) error {
		return handle(ctx, jobs[0].Args, jobs[0].Delivery)
	}))
}

func (c *cell) noteRun(l *life, id string, d *bourse.Delivery) (bad bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id != "bad" {
		c.sound++
		select {
		case <-l.stopping:
			c.risky++
		default:
		}
		return false
	}
	c.runs = append(c.runs, run{began: time.Now(), failures: d.Failures})
	return true
}
