package workload

// Goal: the workloads notice a lost message, and their figures mean what the report says. Method: a system in memory that can lose and
// repeat messages runs in a synctest bubble, where each of its steps takes a known time.

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

const (
	confirmTime = 2 * time.Millisecond
	outage      = 300 * time.Millisecond
)

type memory struct {
	queues     [MaxQueues]chan []byte
	handleTime time.Duration
	lose       int64     // the number of the message that is confirmed but not stored; 0: none
	repeat     bool      // each message is delivered twice
	consumers  Consumers // of the last Consume
	leaderErr  error
	published  atomic.Int64
	downUntil  atomic.Int64 // Unix nanoseconds
}

func (m *memory) Declare(context.Context, int) error {
	for i := range m.queues {
		m.queues[i] = make(chan []byte, 1<<16)
	}
	return nil
}

func (m *memory) store(queue int, body []byte) {
	if m.published.Add(1) != m.lose {
		m.queues[queue] <- body
	}
}

func (m *memory) Publish(ctx context.Context, queue int, body []byte) error {
	if time.Now().UnixNano() < m.downUntil.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	err := pause(ctx, confirmTime)
	m.store(queue, slices.Clone(body))
	return err
}

// Stream collects a whole batch, as River does.
func (m *memory) Stream(ctx context.Context, queue int, next func([]byte) []byte) error {
	for {
		var batch [][]byte
		for body := next(nil); body != nil; body = next(nil) {
			batch = append(batch, body)
			if len(batch) == InFlight {
				break
			}
		}
		if err := pause(ctx, confirmTime); err != nil || len(batch) == 0 {
			return err
		}
		for _, body := range batch {
			m.store(queue, body)
		}
	}
}

func (m *memory) Consume(ctx context.Context, c Consumers, handle func([]byte)) (func() error, error) {
	ctx, cancel := context.WithCancel(ctx)
	var consumers sync.WaitGroup
	m.consumers = c
	for _, q := range m.queues[:c.Queues] {
		consumers.Go(func() {
			for m.handleTime == 0 || pause(ctx, m.handleTime) == nil {
				select {
				case body := <-q:
					handle(body)
					if m.repeat {
						handle(body)
					}
				case <-ctx.Done():
					return
				}
			}
		})
	}
	return func() error { cancel(); consumers.Wait(); return nil }, nil
}

func (m *memory) Purge(ctx context.Context, queue int) (n int, _ error) {
	for ; len(m.queues[queue]) > 0; n++ {
		<-m.queues[queue]
	}
	return n, ctx.Err()
}

func (m *memory) AvoidLeader(context.Context) (func() error, error) {
	return func() error { m.downUntil.Store(time.Now().Add(outage).UnixNano()); return nil }, nil
}

func (m *memory) PublishAtLeader(ctx context.Context, queue int, body []byte) error {
	err := pause(ctx, confirmTime/2)
	m.store(queue, slices.Clone(body))
	return err
}

// The source is queue 1.
func (m *memory) FillSource(ctx context.Context, next func([]byte) []byte) error {
	return m.Stream(ctx, 1, next)
}
func (m *memory) Ready(context.Context) (int, error) { return len(m.queues[0]), nil }

func (m *memory) Reject(_ context.Context, _ int, await func() error) error {
	for len(m.queues[1]) > 0 {
		m.queues[0] <- <-m.queues[1]
	}
	return await()
}

func (m *memory) CheckLeader() error { return m.leaderErr }

func (m *memory) CPU() (own, servers time.Duration) { return 0, 0 }
func (m *memory) Memory() int64                     { return int64(len(m.queues[0])) * BodyBytes }

func runOn(t *testing.T, m *memory, name string, style Style, backlog int, limit time.Duration) (s results.Sample, err error) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := Named(name)
		target := Target{Client: m, Style: style, Meter: m}
		require.NoError(t, w.Prepare(t.Context(), target))
		s, err = w.Run(t.Context(), target, Options{Duration: 21 * time.Millisecond, Backlog: backlog, Limit: limit})
	})
	return s, err
}

func TestLossIsNoticed(t *testing.T) {
	for _, w := range All {
		name := w.Name
		if name == results.Idle || name == results.Declare {
			continue
		}
		t.Run(name, func(t *testing.T) {
			_, err := runOn(t, &memory{repeat: true}, name, Jobs, 1000, time.Second)
			require.NoError(t, err)
			// A redelivery must not make up for the loss.
			_, err = runOn(t, &memory{repeat: true, lose: 3}, name, Jobs, 1000, time.Second)
			require.ErrorContains(t, err, "confirmed messages")
		})
	}
}

func TestLatencies(t *testing.T) {
	for _, name := range []string{results.W4, results.W4Paced, results.W5} {
		s, err := runOn(t, &memory{}, name, Jobs, 0, 0)
		require.NoError(t, err)
		require.Equal(t, results.Latency{P50: 0.002, P99: 0.002, P999: 0.002, Mean: 0.002}, *s.Latency)
	}
	var took []time.Duration
	for i := range 1000 {
		took = append(took, time.Duration(1000-i)*time.Second)
	}
	require.Equal(t, results.Latency{P50: 500, P99: 990, P999: 999, Mean: 500.5}, *percentiles(took))
}

func TestLoneConfirmsKnowTheLeader(t *testing.T) {
	s, err := runOn(t, &memory{}, results.W4Leader, Async, 0, 0)
	require.NoError(t, err)
	require.Equal(t, 0.001, results.P50(s))
	moved := errors.New("the leader has changed")
	for _, name := range []string{results.W4, results.W4Leader} {
		_, err = runOn(t, &memory{leaderErr: moved}, name, Async, 0, 0)
		require.ErrorIs(t, err, moved)
	}
}

func TestPublishersOutrunHandlers(t *testing.T) {
	for name, want := range map[string]struct{ callers, handlers int }{
		results.Handlers1: {64, 1}, results.Handlers8: {64, 8}, results.Handlers64: {512, 64},
		results.Callers8: {8, 8}, results.Callers64: {64, 64},
	} {
		m := &memory{handleTime: 3 * time.Millisecond}
		s, err := runOn(t, m, name, Jobs, 0, 0)
		require.NoError(t, err)
		require.Equal(t, want.handlers, m.consumers.Handlers, name)
		require.Equal(t, 0.022, s.Seconds, "the backlog is not drained")
		require.Equal(t, 11*want.callers, s.Published, name)
		require.Equal(t, 7, s.Messages, name)
		require.Equal(t, confirmTime.Seconds(), results.Mean(s), name)
	}
}

func TestFailoverTime(t *testing.T) {
	s, err := runOn(t, &memory{}, results.Failover, Async, 0, 0)
	require.NoError(t, err)
	require.InDelta(t, (outage + confirmTime).Seconds(), s.Seconds, probeInterval.Seconds())
}

func TestSlowConsumerHoldsPublishersBack(t *testing.T) {
	for style, most := range map[Style]int{Batch: 2 * InFlight, Jobs: 6 * Workers} {
		s, err := runOn(t, &memory{handleTime: time.Millisecond}, results.W3, style, 0, 0)
		require.NoError(t, err)
		require.InEpsilon(t, W3Queues*1000, results.Rate(s), 0.02)
		require.LessOrEqual(t, s.Messages, W3Queues*most)
	}
}

func TestBacklogSaysHowFarItGot(t *testing.T) {
	s, err := runOn(t, &memory{handleTime: time.Millisecond}, results.Backlog, Jobs, 10_000, 101*time.Millisecond)
	require.NoError(t, err)
	require.InDelta(t, 50*Workers, s.Messages, 3*Workers)
	require.Equal(t, results.Point{Count: s.Messages, Bytes: int64(s.Messages) * BodyBytes}, s.Memory[len(s.Memory)-1])
	require.Equal(t, 50, s.Drain.Messages)
}
