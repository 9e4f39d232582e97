package bench

import (
	"runtime"
	"slices"
	"sync/atomic"
	"time"
)

// Sample is one run of one side of a scenario.
type Sample struct {
	Messages   int
	Elapsed    time.Duration
	Processor  time.Duration // CPU time of the whole process, user plus system
	Allocs     uint64
	AllocBytes uint64
	P50, P99   time.Duration // only in latency scenarios
}

// Rate returns the throughput in messages per second.
func (s Sample) Rate() float64 { return float64(s.Messages) / s.Elapsed.Seconds() }

func (s Sample) perMessage(v float64) float64 { return v / float64(max(s.Messages, 1)) }

// AllocsPerMessage returns the allocations per message, for publisher and consumer together.
func (s Sample) AllocsPerMessage() float64 { return s.perMessage(float64(s.Allocs)) }

// BytesPerMessage returns the bytes allocated per message.
func (s Sample) BytesPerMessage() float64 { return s.perMessage(float64(s.AllocBytes)) }

// MicrosPerMessage returns the CPU time per message, in microseconds.
func (s Sample) MicrosPerMessage() float64 {
	return s.perMessage(float64(s.Processor) / float64(time.Microsecond))
}

// measure runs f. f returns the number of messages and, for some scenarios, the time of each.
func measure(f func() (int, []time.Duration, error)) (Sample, error) {
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	cpu, start := cpuTime(), time.Now()
	n, took, err := f()
	s := Sample{Messages: n, Elapsed: time.Since(start), Processor: cpuTime() - cpu}
	runtime.ReadMemStats(&after)
	s.Allocs = after.Mallocs - before.Mallocs
	s.AllocBytes = after.TotalAlloc - before.TotalAlloc
	if len(took) > 0 {
		s.P50 = quantile(took, 0.5)
		s.P99 = quantile(took, 0.99)
	}
	return s, err
}

// quantile sorts all and returns its q-quantile.
func quantile[T int64 | float64 | time.Duration](all []T, q float64) T {
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[min(int(q*float64(len(all))), len(all)-1)]
}

// median returns the median of f over all rounds.
func median[R any](rounds []R, f func(R) float64) float64 {
	all := make([]float64, len(rounds))
	for i := range rounds {
		all[i] = f(rounds[i])
	}
	return quantile(all, 0.5)
}

// limit says when a publisher stops: after a number of messages or, if that is 0, at a time.
type limit struct {
	messages int
	until    time.Time
}

// reached reports whether to stop after n messages.
func (l limit) reached(n int) bool {
	if l.messages > 0 {
		return n >= l.messages
	}
	return !time.Now().Before(l.until)
}

// soon is a cheaper reached for tight loops. It reads the clock only at every 32nd message.
func (l limit) soon(n int) bool { return (l.messages > 0 || n%32 == 0) && l.reached(n) }

// share returns the limit for each of n publishers.
func (l limit) share(n int) limit {
	l.messages = (l.messages + n - 1) / n
	return l
}

// window blocks a publisher while its consumer is far behind. The publisher and the consumer each have a counter in a separate cache
// line, and read the other counter only when necessary. So the window adds almost no cost to a cycle.
type window struct {
	ahead  int64         // maximum number of messages that are published and not acked
	below  atomic.Int64  // the publisher waits until at most this many are not acked; -1: it does not wait
	signal chan struct{} // capacity 1

	_         [64]byte
	published atomic.Int64
	seen      int64 // an earlier value of acked; owned by the publisher
	_         [64]byte
	acked     atomic.Int64
	_         [64]byte
}

func newWindow(ahead int) *window {
	w := &window{ahead: int64(ahead), signal: make(chan struct{}, 1)}
	w.below.Store(-1)
	return w
}

func (w *window) behind() int64 { return w.published.Load() - w.acked.Load() }

// publish counts n published messages. If ahead messages are not acked, it waits until at most half as many are left.
func (w *window) publish(n int) {
	published := w.published.Add(int64(n))
	if published-w.seen < w.ahead {
		return
	}
	w.seen = w.acked.Load()
	if published-w.seen >= w.ahead {
		w.wait(w.ahead / 2)
	}
}

// wait blocks until at most n messages are not acked.
func (w *window) wait(n int64) {
	w.below.Store(n)
	for w.behind() > n {
		<-w.signal
	}
	w.below.Store(-1)
}

// ack counts n acked messages.
func (w *window) ack(n int) {
	w.acked.Add(int64(n))
	if below := w.below.Load(); below >= 0 && w.behind() <= below {
		wake(w.signal)
	}
}
