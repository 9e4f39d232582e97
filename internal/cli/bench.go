package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/bytesize"
)

const (
	benchQueue   = "bench"
	benchBacklog = 256 << 20
)

// benchOptions holds the options of bourse bench.
type benchOptions struct {
	Publishers int    `json:"publishers"`
	Consumers  int    `json:"consumers"`
	Size       int    `json:"size"`
	Rate       int64  `json:"rate"`
	Durability string `json:"durability"`
	Inflight   int    `json:"inflight"`
	duration   time.Duration
	messages   int64
	parent     string
}

// benchResult is the result of bourse bench.
type benchResult struct {
	benchOptions
	Machine        string      `json:"machine"`
	Ended          string      `json:"ended"` // duration, messages, backlog or interrupt
	Confirmed      int64       `json:"confirmed"`
	Consumed       int64       `json:"consumed"`
	PublishSeconds float64     `json:"publish_seconds"`
	ConsumeSeconds float64     `json:"consume_seconds"`
	Syncs          uint64      `json:"syncs"`
	ToConfirm      percentiles `json:"publish_to_confirm_ms"`
	ToDelivery     percentiles `json:"publish_to_delivery_ms,omitzero"`
}

var benchCommand = Command{
	Name: "bench",
	Args: "[options]",
	Does: "measures throughput and latency on this machine",
	Flags: []Flag{
		{Name: "publishers", Arg: "N", Default: 1, Usage: "goroutines that publish; at most 10000"},
		{Name: "consumers", Arg: "N", Default: 1, Usage: "subscriptions that ack each message; at most 10000; 0: messages accumulate"},
		{Name: "size", Arg: "BYTES", Default: "1KiB", Usage: "body size, such as 200, 4KiB or 1MB; at most 16MiB; the bytes are random"},
		{Name: "rate", Arg: "N", Default: int64(0), Usage: "messages per second over all publishers; default: unlimited"},
		{Name: "durability", Arg: "HOW", Default: "disk",
			Usage: "disk (default): fsync before each confirm; transient: a transient queue; memory: an in-memory broker"},
		{Name: "inflight", Arg: "N", Default: 256, Usage: "unconfirmed messages per publisher; default 256; 1: wait for each confirm"},
		{Name: "duration", Arg: "TIME", Default: time.Duration(0), Usage: "how long to publish; default 10s, and no limit with -messages"},
		{Name: "messages", Arg: "N", Default: int64(0), Usage: "how many to publish"},
		{Name: "dir", Arg: "DIR", Default: ".",
			Usage: "where to create the temporary directory, which selects the disk to measure; default: the current directory"},
		{Name: "json", Default: false, Usage: "the result as JSON"},
	},
	More: `The benchmark starts its own broker, and deletes its directory afterwards. Progress goes to stderr. With -rate, latency
is measured from when a message should have been sent, which avoids coordinated omission. Publishers get backpressure at
a backlog of 256 MiB; without consumers the run ends there.
`,
	target: targetImplied,
	run:    bench,
}

func bench(c *call) error {
	var l benchOptions
	l.Publishers = option[int](c, "publishers")
	l.Consumers = option[int](c, "consumers")
	size := option[string](c, "size")
	l.Rate = option[int64](c, "rate")
	l.Durability = option[string](c, "durability")
	l.Inflight = option[int](c, "inflight")
	l.duration = option[time.Duration](c, "duration")
	l.messages = option[int64](c, "messages")
	l.parent = option[string](c, "dir")
	if c.given("at") {
		return errors.New("bench starts its own broker, and cannot put load on a running program: leave out -at")
	}
	if c.given("timeout") {
		return errors.New("-timeout has no effect here; -duration limits the run")
	}
	var err error
	l.Size, err = bytesOf(size)
	err = firstError(c.operands(0, 0), err,
		checkRange("publishers", l.Publishers, 1, 10_000), checkRange("consumers", l.Consumers, 0, 10_000),
		checkRange("rate", l.Rate, 0, 1e9), checkRange("inflight", l.Inflight, 1, 10_000), checkRange("messages", l.messages, 0, 1e15),
		checkRange("duration", l.duration, 0, 1000*time.Hour))
	if err != nil {
		return err
	}
	if l.Durability != "disk" && l.Durability != "transient" && l.Durability != "memory" {
		return fmt.Errorf("-durability is %q, want disk, transient or memory", l.Durability)
	}
	if l.duration == 0 && l.messages == 0 {
		l.duration = 10 * time.Second
	}
	m, err := l.measure(c)
	if err != nil {
		return err
	}
	if c.json {
		return c.printJSON(m)
	}
	return m.print(c)
}

// bytesOf parses the value of -size.
func bytesOf(text string) (int, error) {
	if n, ok := bytesize.Parse(text); ok && n <= bourse.DefaultBodyBytes {
		return int(n), nil
	}
	return 0, fmt.Errorf("-size is %q, want 0 to 16MiB, such as 200, 4KiB or 1MB", text)
}

// benchRun is the state of a running benchmark.
type benchRun struct {
	benchOptions
	b     *bourse.Broker
	body  []byte
	start time.Time
	fail  context.CancelCauseFunc

	begun, confirmed, consumed atomic.Int64
	full                       atomic.Bool // the backlog has ended the run
	toConfirm, toDelivery      histogram
}

func (l benchOptions) measure(c *call) (m benchResult, err error) {
	// A transient queue blocks its publishers at less than half of the limit.
	opts := bourse.Options{InMemory: l.Durability == "memory", MemoryLimit: 4 * benchBacklog, Logger: silent}
	if !opts.InMemory {
		opts.Dir, err = os.MkdirTemp(l.parent, "bourse-bench-")
		if err != nil {
			return m, fmt.Errorf("-dir: %w", err)
		}
		defer func() { err = firstError(err, os.RemoveAll(opts.Dir)) }()
	}
	ctx, fail := context.WithCancelCause(context.WithoutCancel(c.ctx)) // an interrupt only ends the publishing
	defer fail(nil)
	r := &benchRun{benchOptions: l, body: make([]byte, l.Size), fail: fail}
	r.b, err = bourse.NewBroker(ctx, opts)
	if err != nil {
		return m, err
	}
	defer func() { err = firstError(err, r.b.Close()) }()
	if err := r.b.Declare(ctx, bourse.Queue{Name: benchQueue, Transient: l.Durability == "transient"}); err != nil {
		return m, err
	}
	_, _ = rand.Read(r.body) // it cannot fail
	subscriptions := make([]*bourse.Subscription, l.Consumers)
	for i := range subscriptions {
		subscriptions[i], err = r.b.Subscribe(ctx, benchQueue, bourse.SubscribeOptions{})
		if err != nil {
			return m, err
		}
	}
	before, err := r.b.StatsContext(ctx)
	if err != nil {
		return m, err
	}
	r.start = time.Now()
	publishing, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(c.ctx, stop)()
	if l.duration > 0 {
		defer time.AfterFunc(l.duration, stop).Stop()
	}
	var publishers, others sync.WaitGroup
	for _, s := range subscriptions {
		others.Go(func() { r.consume(ctx, s) }) // ends with ctx
	}
	others.Go(func() { r.progress(ctx, c) }) // ends with ctx
	for range l.Publishers {
		publishers.Go(func() { r.publish(ctx, publishing) }) // ends with publishing, or with the last message
	}
	publishers.Wait()
	m = benchResult{benchOptions: l, Confirmed: r.confirmed.Load(), PublishSeconds: time.Since(r.start).Seconds(), Ended: "duration"}
	for l.Consumers > 0 && r.consumed.Load() < m.Confirmed && pause(ctx, time.Millisecond) {
	}
	m.ConsumeSeconds = time.Since(r.start).Seconds()
	err = context.Cause(ctx)
	fail(nil)
	others.Wait()
	switch {
	case l.messages > 0 && m.Confirmed == l.messages:
		m.Ended = "messages"
	case r.full.Load():
		m.Ended = "backlog"
	case c.ctx.Err() != nil:
		m.Ended = "interrupt"
	}
	m.Consumed = r.consumed.Load()
	after, statsErr := r.b.StatsContext(context.WithoutCancel(ctx))
	if statsErr != nil {
		return m, errors.Join(err, statsErr)
	}
	m.Syncs = after.Storage.Syncs - before.Storage.Syncs
	m.ToConfirm = r.toConfirm.percentiles()
	m.ToDelivery = r.toDelivery.percentiles()
	m.Machine = fmt.Sprintf("%s/%s, %d CPUs, %s", runtime.GOOS, runtime.GOARCH, runtime.GOMAXPROCS(0), runtime.Version())
	return m, err
}

// awaitNext waits until the next message may be published, and returns the time from which its latency counts. woke is when this publisher
// last woke from a sleep. A late timer is not the broker's fault and does not count; every other delay does.
func (r *benchRun) awaitNext(publishing context.Context, woke *time.Duration) (from time.Duration, ok bool) {
	n := r.begun.Add(1) - 1
	if r.messages > 0 && n >= r.messages || publishing.Err() != nil {
		return 0, false
	}
	for (n-r.consumed.Load())*int64(r.Size+100) >= benchBacklog {
		if r.Consumers == 0 {
			r.full.Store(true)
			return 0, false
		}
		if !pause(publishing, time.Millisecond) {
			return 0, false
		}
	}
	now := time.Since(r.start)
	if r.Rate == 0 {
		return now, true
	}
	due := time.Duration(float64(n) / float64(r.Rate) * float64(time.Second))
	if due > now {
		if !pause(publishing, due-now) {
			return 0, false
		}
		*woke = time.Since(r.start)
	}
	return max(due, *woke), true
}

func (r *benchRun) publish(ctx, publishing context.Context) {
	type unconfirmed struct {
		*bourse.Confirm
		from time.Duration
	}
	done := func(from time.Duration, err error) {
		if err != nil {
			r.fail(err)
			return
		}
		r.toConfirm.add(time.Since(r.start) - from)
		r.confirmed.Add(1)
	}
	window := make(chan unconfirmed, max(0, r.Inflight-2)) // the sender and the receiver each hold one more
	var waiter sync.WaitGroup
	waiter.Go(func() { // ends when window is closed
		for u := range window {
			done(u.from, u.Wait(ctx))
		}
	})
	defer waiter.Wait()
	defer close(window)
	var woke time.Duration
	for {
		from, ok := r.awaitNext(publishing, &woke)
		if !ok {
			return
		}
		m := bourse.Message{RoutingKey: benchQueue, Body: r.body, Timestamp: time.Unix(1, int64(from))}
		if r.Inflight == 1 {
			done(from, r.b.Publish(ctx, m))
		} else {
			window <- unconfirmed{r.b.PublishAsync(ctx, m), from}
		}
	}
}

func (r *benchRun) consume(ctx context.Context, s *bourse.Subscription) {
	for {
		d, err := s.Next(ctx)
		if err == nil {
			r.toDelivery.add(time.Since(r.start) - d.Timestamp.Sub(time.Unix(1, 0)))
			err = d.Ack()
		}
		if err != nil {
			r.fail(err)
			return
		}
		r.consumed.Add(1)
	}
}

// progress prints a line each second.
func (r *benchRun) progress(ctx context.Context, c *call) {
	var confirmed, consumed int64
	for last := r.start; pause(ctx, time.Second); {
		now, in, out := time.Now(), r.confirmed.Load(), r.consumed.Load()
		seconds, p := now.Sub(last).Seconds(), r.toConfirm.percentiles()
		c.note("%4.0f s  %8.0f confirmed/s  %8.0f consumed/s  %7d backlog  confirm so far: p50 %.3f ms, p99 %.3f ms",
			now.Sub(r.start).Seconds(), float64(in-confirmed)/seconds, float64(out-consumed)/seconds, max(0, in-out), p.P50, p.P99)
		last = now
		confirmed = in
		consumed = out
	}
}

func (m benchResult) print(c *call) error {
	p := printer{out: c.out}
	rate := "unlimited"
	if m.Rate > 0 {
		rate = fmt.Sprintf("%d/s", m.Rate)
	}
	p.line("publishers %d, in flight %d each, consumers %d, size %d bytes, rate %s, durability %s\n%s; ended by: %s\n",
		m.Publishers, m.Inflight, m.Consumers, m.Size, rate, m.Durability, m.Machine, m.Ended)
	t := newTable(c.out, "", "messages", "per second", "MB/s", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms")
	row := func(name string, n int64, seconds float64, l percentiles) {
		ms := func(x float64) string { return fmt.Sprintf("%.3f", x) }
		rate := float64(n) / max(seconds, 1e-9)
		t.row(name, n, int64(math.Round(rate)), fmt.Sprintf("%.1f", rate*float64(m.Size)/1e6), ms(l.P50), ms(l.P90), ms(l.P99), ms(l.P999),
			ms(l.Max))
	}
	row("publish to confirm", m.Confirmed, m.PublishSeconds, m.ToConfirm)
	if m.Consumers > 0 {
		row("publish to delivery", m.Consumed, m.ConsumeSeconds, m.ToDelivery)
	}
	p.err = firstError(p.err, t.flush())
	if m.Durability == "disk" {
		p.line("\n%d fsyncs in %.1f s", m.Syncs, m.ConsumeSeconds)
	}
	return p.err
}
