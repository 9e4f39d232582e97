// Package workload has the workloads of the comparison. They drive every system through the same interface, and check that no confirmed
// message is missing.
package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// The sizes that all systems share.
const (
	BodyBytes  = 1024
	InFlight   = 1000 // unconfirmed publishes of a publisher, or the size of its batches; also the prefetch
	Workers    = 64   // in the style Jobs: publishing goroutines, and handlers, for each queue
	W3Queues   = 8
	MaxQueues  = 300  // of queues300
	someQueues = 30   // of queues30 and declare
	Pace       = 1000 // messages per second in W4-paced and W5
)

// lossTimeout limits the wait for messages that a system may have lost.
const lossTimeout = time.Minute

// Style is a way to use a system.
type Style int

const (
	// Async has one goroutine for each queue in Client.Stream, and one consumer with a prefetch.
	Async Style = iota
	// Batch is Async for a Client.Stream that collects InFlight messages before it sends any.
	Batch
	// Jobs has Workers goroutines for each queue in Client.Publish, and as many handlers.
	Jobs
)

// Consumers says how to consume.
type Consumers struct {
	Queues       int // the first so many
	Style        Style
	Handlers     int  // in the style Jobs: for each queue
	AutoPrefetch bool // in the style Jobs, for bourse
}

// Client is a connection to a running system. Queues are numbered from 0. Stream and Publish are called concurrently.
type Client interface {
	// Declare creates those of the first n queues that do not exist yet.
	Declare(ctx context.Context, n int) error
	// Publish returns when the message is confirmed.
	Publish(ctx context.Context, queue int, body []byte) error
	// Stream publishes what next returns until that is nil, with up to InFlight unconfirmed. It returns when all are confirmed. next
	// overwrites an earlier body if it is given one, and allocates if it is given nil.
	Stream(ctx context.Context, queue int, next func(reuse []byte) []byte) error
	// Consume starts consumers. They call handle for each message and then ack it. stop waits for them to end, and returns the error of
	// any that had failed.
	Consume(ctx context.Context, c Consumers, handle func(body []byte)) (stop func() error, err error)
	// Purge empties a queue that has no consumer, and returns the number of messages that it held.
	Purge(ctx context.Context, queue int) (int, error)
}

// Cluster is a Client whose system survives the loss of a process.
type Cluster interface {
	// AvoidLeader connects the clients of queue 0 to nodes that do not lead it. crash sends SIGKILL to the leader's process.
	AvoidLeader(ctx context.Context) (crash func() error, err error)
}

// Placer is a Client that knows which node leads queue 0. Its Publish calls a follower.
type Placer interface {
	// PublishAtLeader is Publish at the leader.
	PublishAtLeader(ctx context.Context, queue int, body []byte) error
	// CheckLeader returns an error if the leader has changed since Declare.
	CheckLeader() error
}

// Declarer is a Client that can declare a queue without preparing its publishers.
type Declarer interface {
	DeclareOne(ctx context.Context, queue int) error
}

// Server is a Client whose system takes further connections.
type Server interface {
	// Connect opens a connection that does nothing.
	Connect() (disconnect func() error, err error)
}

// LateAcker is a Client whose consumers collect thousands of acks before they store them. A throughput includes the time to stop them,
// which stores the rest.
type LateAcker interface{ AcksLate() }

// Meter measures the processes of a system.
type Meter interface {
	CPU() (own, servers time.Duration)
	Memory() int64
}

// Target is what a workload runs against.
type Target struct {
	Client       Client
	Style        Style
	AutoPrefetch bool
	Meter        Meter
}

// Options holds the sizes that a run can change.
type Options struct {
	Duration    time.Duration // for which a workload publishes
	Backlog     int           // messages in the workload backlog
	Limit       time.Duration // for filling the backlog; draining it gets half as long
	Connections int           // in the workload idle
}

// Workload is a named measurement.
type Workload struct {
	Name   string
	Alone  bool // it needs a system on which nothing has run before; it is not repeated in each round
	queues int
	run    func(context.Context, Target, Options) (results.Sample, error)
}

// All lists the workloads in the order in which they run on a system. Latencies come first, because a disk stalls after heavy writing.
// Failover comes last, because it leaves a node dead.
var All = []Workload{
	{Name: results.Idle, Alone: true, run: idle},
	{Name: results.Backlog, Alone: true, queues: 1, run: backlog},
	{Name: results.Declare, Alone: true, run: declareInTurn},
	{Name: results.W4Paced, queues: 1, run: pacedConfirms},
	{Name: results.W4, queues: 1, run: loneConfirms},
	{Name: results.W4Leader, queues: 1, run: loneConfirmsAtLeader},
	{Name: results.W5, queues: 1, run: pacedDeliveries},
	{Name: results.Callers8, queues: 1, run: unthrottledJobs(8, 8)},
	{Name: results.Callers64, queues: 1, run: unthrottledJobs(64, 64)},
	{Name: results.Handlers1, queues: 1, run: unthrottledJobs(64, 1)},
	{Name: results.Handlers8, queues: 1, run: unthrottledJobs(64, 8)},
	{Name: results.Handlers64, queues: 1, run: unthrottledJobs(512, 64)}, // 64 callers would not be faster than 64 handlers
	{Name: results.W2, queues: 1, run: endToEnd(1)},
	{Name: results.W1, queues: 1, run: publishOnly},
	{Name: results.W3, queues: W3Queues, run: endToEnd(W3Queues)},
	{Name: results.Dead, queues: 1, run: deadLetters},
	{Name: results.Queues1, queues: 1, run: spreadJobs(1)},
	{Name: results.Queues30, queues: someQueues, run: spreadJobs(someQueues)},
	{Name: results.Queues300, queues: MaxQueues, run: spreadJobs(MaxQueues)},
	{Name: results.Failover, queues: 1, run: failover},
}

// Named returns the workload of that name.
func Named(name string) (Workload, bool) {
	if i := slices.IndexFunc(All, func(w Workload) bool { return w.Name == name }); i >= 0 {
		return All[i], true
	}
	return Workload{}, false
}

// Prepare declares the queues that Run needs.
func (w Workload) Prepare(ctx context.Context, t Target) error {
	ctx, cancel := context.WithTimeout(ctx, lossTimeout)
	defer cancel()
	if err := t.Client.Declare(ctx, w.queues); err != nil {
		return fmt.Errorf("%s: declare: %w", w.Name, err)
	}
	return nil
}

// Run measures one round, and leaves the queues empty. It fails if a confirmed message is missing.
func (w Workload) Run(ctx context.Context, t Target, o Options) (results.Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*o.Duration+2*o.Limit+lossTimeout)
	defer cancel()
	s, err := w.run(ctx, t, o)
	// A system may keep finished jobs, or requeue a message whose ack was under way when its consumer stopped.
	for queue := 0; queue < w.queues && err == nil; queue++ {
		_, err = t.Client.Purge(ctx, queue)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", w.Name, err)
	}
	return s, nil
}

// consumers returns the usual consumers of the target.
func (t Target) consumers(queues int) Consumers {
	return Consumers{Queues: queues, Style: t.Style, Handlers: Workers, AutoPrefetch: t.AutoPrefetch}
}

// consuming calls f while consumers hand their messages to handle. f may call settle last, to wait for the acks of a LateAcker.
func (t Target) consuming(ctx context.Context, c Consumers, handle func([]byte), f func(settle func()) error) error {
	stop, err := t.Client.Consume(ctx, c, handle)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	stop = sync.OnceValue(stop)
	err = f(func() {
		if _, late := t.Client.(LateAcker); late {
			_ = stop() // the next call returns the same
		}
	})
	return errors.Join(err, stop())
}

// measure adds the duration of f, and the CPU time meanwhile, to s.
func (t Target) measure(s *results.Sample, f func() error) error {
	own, servers := t.Meter.CPU()
	start := time.Now()
	err := f()
	s.Seconds += time.Since(start).Seconds()
	ownAfter, serversAfter := t.Meter.CPU()
	s.ClientCPU += (ownAfter - own).Seconds()
	s.ServerCPU += (serversAfter - servers).Seconds()
	return err
}
