package commandlog

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// AwaitCurrent returns when the replica has applied all commands that were confirmed before the call, at any node. It proposes nothing.
func (l *Log) AwaitCurrent(ctx context.Context) error {
	if l.Hosts != nil && l.cluster.AnyNode() {
		return l.OrGone(l.cluster.UnlessDiskFull(l.env.Guard.Shield(ctx), l.Hosts.CatchUp))
	}
	return nil
}

// Behind reports whether the replica may be far behind: no AwaitCurrent has succeeded since it was opened, or since its leader changed.
func (l *Log) Behind() bool {
	return l.Hosts != nil && l.cluster.AnyNode() && l.Hosts.Behind()
}

// probeWait is how long the callers of AwaitCurrentBriefly wait. A replica that keeps up needs one round trip.
const probeWait = 500 * time.Millisecond

// probe is an AwaitCurrent in the background.
type probe struct {
	mu     sync.Mutex      // guards waited; leaf lock
	waited <-chan struct{} // closed when the probe has ended, or has lasted probeWait; nil if none is running
}

// AwaitCurrentBriefly is AwaitCurrent for a caller that can do without it; Behind has the result. All callers share one attempt, which goes
// on in the background. So a replica that takes long delays only the first of them, and still stops being Behind in the end.
func (l *Log) AwaitCurrentBriefly() { <-l.startProbe() }

func (l *Log) startProbe() (waited <-chan struct{}) {
	p := &l.probe
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waited != nil {
		return p.waited
	}
	waiting, stopWaiting := context.WithCancel(l.env.Running)
	p.waited = waiting.Done()
	go func() { // ends with Env.Running or with the log; nothing waits for it beyond probeWait
		defer stopWaiting()
		stopTimer := l.env.Clock.AfterFunc(probeWait, stopWaiting)
		defer stopTimer()
		_ = l.AwaitCurrent(l.env.Running) // after an error the replica is still Behind
		p.mu.Lock()
		defer p.mu.Unlock()
		p.waited = nil
	}()
	return p.waited
}

// CatchUp proposes a tick and waits for it. The replica has then applied all commands that were committed before the call. If only leaders
// may propose, a follower cannot do that, and returns nil at once.
func (l *Log) CatchUp(ctx context.Context) error {
	_, _, err := l.CallUnlessStalled(ctx, Lazily, machine.AppendTick)
	if errors.Is(err, engine.ErrNotLeader) {
		return nil
	}
	return err
}
