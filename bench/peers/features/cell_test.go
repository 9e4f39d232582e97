package features

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
)

// callers is the number of goroutines in a row whose calls wait for an answer, and the number of handlers where a row names none.
const callers = 64

// size is the load of a cell.
type size struct {
	body int // in bytes
	n    int // the backlog, and the most operations that are timed
}

// sample is the result of a cell in one round.
type sample struct {
	ops       int
	took, cpu time.Duration // the CPU time is that of clients and servers together
}

// cell runs one row in one column. Its methods panic if a call fails, and try turns that into an error.
type cell struct {
	*bourse.Broker // the remote client in that column, and otherwise the broker of the site
	size
	client client
	site   *site
	column column
	ctx    context.Context
	limit  time.Duration // for the timed part, which always completes one operation
	q      string        // the name of the cell's queue, and the start of its other names
	text   []byte        // the body

	cleanups []func()
	done     atomic.Int64 // what handlers have counted
	result   sample
}

type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// try returns the error at which check has ended f.
func try(f func()) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failure:
			err = p.error
		default:
			panic(p)
		}
	}()
	f()
	return nil
}

func concurrently(n int, f func(i int)) {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = try(func() { f(i) }) })
	}
	wg.Wait()
	for _, err := range errs {
		check(err)
	}
}

// randomText returns a body that JSON can carry, and that compression does not shorten.
func randomText(n int) []byte {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	text := make([]byte, n)
	for i := range text {
		text[i] = letters[rand.N(len(letters))]
	}
	return text
}

func (c *cell) cleanup(f func()) { c.cleanups = append(c.cleanups, f) }

func (c *cell) close() {
	for _, f := range slices.Backward(c.cleanups) {
		f()
	}
}

func (c *cell) name(i int) string { return fmt.Sprint(c.q, "-", i) }

func (c *cell) declare(ds ...bourse.Declaration) {
	check(c.Declare(c.ctx, ds...))
	c.cleanup(func() { c.remove(ds) })
}

// remove deletes declarations. Bindings go with their queues.
func (c *cell) remove(ds []bourse.Declaration) {
	check(c.Delete(c.ctx, slices.DeleteFunc(ds, func(d bourse.Declaration) bool {
		_, binds := d.(bourse.Binding)
		return binds
	})...))
}

// queue declares the cell's queue with the settings of q.
func (c *cell) queue(q bourse.Queue) {
	q.Name = c.q
	c.declare(q)
}

// edit changes message number i of a cell. It may be nil.
type edit func(i int, m *bourse.Message)

func (c *cell) message(i int, e edit) bourse.Message {
	m := bourse.Message{RoutingKey: c.q, Body: c.text}
	if e != nil {
		e(i, &m)
	}
	return m
}

// batches calls f with n messages in all, up to 1,000 or 4 MiB at a time, until f returns false.
func (c *cell) batches(n int, e edit, f func([]bourse.Message) bool) {
	var ms []bourse.Message
	for i := range n {
		ms = append(ms, c.message(i, e))
		if len(ms) == 1000 || len(ms)*c.body >= 4<<20 || i == n-1 {
			if !f(ms) {
				return
			}
			ms = ms[:0]
		}
	}
}

// fill publishes the backlog by the shortest way.
func (c *cell) fill(e edit) {
	c.batches(c.n, e, func(ms []bourse.Message) bool {
		check(c.site.broker.PublishBatch(c.ctx, ms))
		return true
	})
}

func (c *cell) stats(queue string) bourse.QueueStats {
	return must(c.site.broker.QueueStatsContext(c.ctx, queue))
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// measure times f, which returns its number of operations. It should end soon after over returns true.
func (c *cell) measure(f func(over func() bool) int) {
	runtime.GC()
	var over atomic.Bool
	defer time.AfterFunc(c.limit, func() { over.Store(true) }).Stop()
	cpu, start := cpuTime(), time.Now()
	ops := f(over.Load)
	c.result = sample{ops: ops, took: time.Since(start), cpu: cpuTime() - cpu}
}

// call times up to n calls of f, from that many goroutines.
func (c *cell) call(goroutines int, f func(i int)) {
	c.measure(func(over func() bool) int { return repeat(goroutines, c.n, over, f) })
}

// repeat calls f with 0, 1 and so on, until n or until over. It returns the number of calls.
func repeat(goroutines, n int, over func() bool, f func(i int)) int {
	var next atomic.Int64
	concurrently(goroutines, func(int) {
		for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
			f(i)
			if over() {
				return
			}
		}
	})
	return min(int(next.Load()), n)
}

func never() bool { return false }

// await polls count until it is n, or is positive when the time is over.
func (c *cell) await(n int, over func() bool, count func() int) int {
	for {
		if got := count(); got >= n || got > 0 && over() {
			return got
		}
		select {
		case <-time.After(time.Millisecond):
		case <-c.ctx.Done():
			check(fmt.Errorf("%d of %d: %w", count(), n, c.ctx.Err()))
		}
	}
}

func (c *cell) counted() int { return int(c.done.Load()) }

func (c *cell) ready(queue string) func() int { return func() int { return c.stats(queue).Ready } }

// background runs f until the cell ends. Errors after that are its way to stop.
func (c *cell) background(f func(ctx context.Context)) {
	ctx, stop := context.WithCancel(c.ctx)
	ended := make(chan error, 1)
	go func() {
		err := try(func() { f(ctx) })
		if ctx.Err() != nil {
			err = nil
		}
		ended <- err
	}()
	c.cleanup(func() {
		stop()
		check(<-ended)
	})
}

// start runs a worker until the cell ends, and counts the calls of h.
func (c *cell) start(opts bourse.WorkOptions, h bourse.Handler) {
	c.background(func(ctx context.Context) { check(c.Work(ctx, c.q, c.counting(h), opts)) })
}

func (c *cell) counting(h bourse.Handler) bourse.Handler {
	return func(ctx context.Context, d *bourse.Delivery) error {
		defer c.done.Add(1)
		return h(ctx, d)
	}
}

// work times a worker that drains the backlog.
func (c *cell) work(opts bourse.WorkOptions, h bourse.Handler) {
	c.measure(func(over func() bool) int {
		c.start(opts, h)
		return c.await(c.n, over, c.counted)
	})
}

// publish times the fastest way in which the interface publishes.
func (c *cell) publish(e edit) {
	c.measure(func(over func() bool) int { return c.client.publish(e, over) })
}
