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

// Publishes start at a fixed interval, whether earlier ones have returned or not. So the result does not depend on how long a client waits
// for a confirm that the dead leader will never send.
const (
	probeInterval = 2 * time.Millisecond
	probeTimeout  = time.Second
	probesAround  = 200 // confirms before the kill, and after it
)

// probes records the publishes of the workload failover.
type probes struct {
	mu        sync.Mutex
	confirmed []int64
	killed    time.Time     // zero: not yet
	after     int           // confirms of publishes that started after the kill
	gap       time.Duration // from the kill to the first of them
}

func (p *probes) confirm(seq int64, started time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.confirmed = append(p.confirmed, seq)
	if !p.killed.IsZero() && started.After(p.killed) {
		p.after++
		if p.after == 1 {
			p.gap = time.Since(p.killed)
		}
	}
}

// step kills the leader when it is time, and reports whether the cluster has recovered.
func (p *probes) step(crash func() error) (recovered bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.killed.IsZero() && len(p.confirmed) >= probesAround {
		err = crash()
		p.killed = time.Now()
	}
	return p.after >= probesAround, err
}

// failover kills the leader of a queue while messages are published, and then consumes all that were confirmed.
func failover(ctx context.Context, t Target, _ Options) (s results.Sample, err error) {
	cluster, ok := t.Client.(Cluster)
	if !ok {
		return s, errors.ErrUnsupported
	}
	crash, err := cluster.AvoidLeader(ctx)
	if err != nil {
		return s, err
	}
	l := newTracker(1, MaxMessages)
	q := l.queues[0]
	var p probes
	var publishes sync.WaitGroup
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for seq, recovered := int64(0), false; !recovered && err == nil; seq++ {
		publishes.Go(func() { // ends by its timeout
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			if started := time.Now(); t.Client.Publish(ctx, 0, q.body(seq, nil)) == nil {
				p.confirm(seq, started)
			}
		})
		select {
		case <-tick.C:
			recovered, err = p.step(crash)
		case <-ctx.Done():
			err = fmt.Errorf("the cluster confirms nothing: %w", ctx.Err())
		}
	}
	publishes.Wait()
	if err != nil {
		return s, err
	}
	s.Seconds = p.gap.Seconds()
	s.Messages = len(p.confirmed)

	// Counting would not do here, since a publish that failed may be stored too.
	missing := p.confirmed
	return s, t.consuming(ctx, t.consumers(1), l.consume, func(func()) error {
		for {
			missing = slices.DeleteFunc(missing, q.has)
			if len(missing) == 0 {
				return nil
			}
			if err := pause(ctx, 10*time.Millisecond); err != nil {
				return fmt.Errorf("%d of %d confirmed messages are missing: %w", len(missing), s.Messages, err)
			}
		}
	})
}
