package transport

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

const (
	// checkInterval is the pause between two checks of a path that fails, and probeInterval that between two probes of a broken link.
	checkInterval = 500 * time.Millisecond
	probeInterval = time.Second

	// maxRelaysTried is how many relays a check tries, so that the attempts to reach a dead member grow only linearly with the cluster.
	maxRelaysTried = 3

	// A node returns to the direct path after so many probes in a row have passed. It takes the larger number if the link has broken again
	// within flapWindow of the last return.
	returnProbes, flapProbes = 5, 20
	flapWindow               = time.Minute
)

// probeTimeout is how long an answer may take before its path is checked. It is well below the lease, and below SilenceTimeout by default,
// so a broken link usually is bypassed before anything else notices it.
func (t *Transport) probeTimeout() time.Duration { return max(time.Second, 2*t.env.Timing.Election()) }

// doubt says whether the current path to a member needs a check. Raising it closes nothing, so a false alarm costs only a probe.
type doubt struct {
	raised chan struct{} // signalled by raise, received by the router; capacity 1

	mu      sync.Mutex // guards below; leaf
	since   time.Time  // of the last raise; zero once it is settled
	settled time.Time
}

func (d *doubt) raise() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.since = time.Now()
	chans.Notify(d.raised)
}

// settle notes that a new connection has opened on the current path.
func (d *doubt) settle() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.since = time.Time{}
	d.settled = time.Now()
}

// isOpen reports whether the path is in doubt. A doubt expires, since by then the connection has recovered or the member counts as silent.
func (d *doubt) isOpen() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.since) < SilenceTimeout
}

// wasSettledLately reports whether the path has passed a check since a connection that has just timed out fell silent.
func (d *doubt) wasSettledLately() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.since.IsZero() && time.Since(d.settled) < SilenceTimeout
}

// router chooses the path to one member: the direct one, or one through a relay. It publishes the choice as peers.View.Via. One goroutine
// uses it.
type router struct {
	t        *Transport
	to       *remote
	passed   int       // the probes of the direct path that have passed in a row
	needed   int       // how many must pass
	returned time.Time // when it last returned to the direct path
}

func (p *router) view() peers.View { return p.t.env.Peers.View(p.to.node) }

// run runs until the member is removed or the transport closes.
func (p *router) run() {
	for p.to.ctx.Err() == nil {
		switch v := p.view(); {
		case v.Contact == peers.Gone && v.Via == 0:
			// The process has most likely ended. The others then stop offering relays, and the election must not wait for attempts.
			p.sleep(checkInterval, nil)
			p.check()
		case v.Contact != peers.Up || p.to.doubt.isOpen():
			if !p.check() {
				p.sleep(checkInterval, nil)
			}
		case v.Via != 0:
			p.tryReturn()
		default:
			select {
			case <-p.to.doubt.raised:
			case <-p.to.ctx.Done():
			}
		}
	}
}

func (p *router) sleep(d time.Duration, wake <-chan struct{}) {
	select {
	case <-time.After(d):
	case <-wake:
	case <-p.to.ctx.Done():
	}
}

// check looks for a path that works, and reports whether it has chosen one.
func (p *router) check() bool {
	v := p.view()
	if v.Via == 0 && !p.mayNeedCheck(v) {
		return false
	}
	timeout := p.t.probeTimeout()
	if p.probe(p.to.ctx, v.Via, timeout/2) == nil {
		p.choose(v, v.Via, nil)
		return true
	}
	begin := time.Now()
	via := p.probeRelays()
	if via == 0 && v.Via == 0 {
		return false
	}
	if via != 0 {
		// The member may have been paused until now. A direct connection takes fewer round trips than the relayed one has.
		timeout = max(time.Since(begin), timeout/4)
	}
	err := p.probe(p.to.ctx, 0, timeout)
	switch {
	case err == nil:
		p.choose(v, 0, nil)
	case via != 0:
		p.choose(v, via, err)
	default:
		if p.view().Contact != peers.Up { // the member is down, or comes back by whichever path
			p.publish(v, 0, nil, everyScope)
		}
		return false
	}
	return true
}

// mayNeedCheck reports whether probes can tell more about a member on the direct path than the pings do. A refusal is no fault of the
// network, and a relay would hide it. But if a relay reaches the member at another address, the refusal may be that of a different process.
func (p *router) mayNeedCheck(v peers.View) bool {
	if v.Contact == peers.Up {
		return p.to.doubt.isOpen()
	}
	return slices.ContainsFunc(p.relays(), func(via uint64) bool {
		h := p.t.env.Peers.View(via).Hello
		return v.Contact != peers.Refused || h != nil && h.AddressOf(p.to.node) != v.Address
	})
}

// relays returns the members that offer a relay. The order of a map differs each time, so repeated checks try them all.
func (p *router) relays() (all []uint64) {
	for id, r := range p.t.remotes() {
		if v := p.t.env.Peers.View(id); v.IsRelayable() && slices.Contains(v.Hello.Links.Direct, p.to.node) && !r.doubt.isOpen() {
			all = append(all, id)
		}
	}
	return all
}

// probeRelays tries some relays at once, and returns the first through which the member answers, or 0.
func (p *router) probeRelays() uint64 {
	ctx, cancel := context.WithCancel(p.to.ctx)
	defer cancel()
	relays := p.relays()
	working := make(chan uint64, maxRelaysTried)
	var probes sync.WaitGroup
	for _, via := range relays[:min(len(relays), maxRelaysTried)] {
		probes.Go(func() { // ends with its timeout; waited for below
			if p.probe(ctx, via, 2*p.t.probeTimeout()) == nil {
				working <- via
				cancel()
			}
		})
	}
	probes.Wait()
	close(working)
	return <-working
}

var errNoAnswer = errors.New("no answer, or none to large packets")

// probe opens a connection on a path, exchanges hellos, and closes it again.
func (p *router) probe(ctx context.Context, via uint64, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	scope := newScope(ctx)
	defer scope.release()
	scope.via = via
	l, err := p.t.dialWithHello(p.to, p.view().Address, scope)
	if err == nil {
		l.drop()
	} else if ctx.Err() != nil || os.IsTimeout(err) {
		err = errNoAnswer
	}
	return err
}

// tryReturn probes the direct path, and returns to it once it has worked for a while.
func (p *router) tryReturn() {
	v := p.view()
	ctx, cancel := context.WithCancel(p.to.ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- p.probe(ctx, 0, SilenceTimeout) }() // waited for below
	select {
	case <-p.to.doubt.raised: // the path in use comes first
		cancel()
		<-result
		return
	case err := <-result:
		p.passed++
		if err != nil {
			p.passed = 0
		}
	}
	if p.passed < p.needed {
		p.sleep(probeInterval, p.to.doubt.raised)
		return
	}
	p.returned = time.Now()
	p.publish(v, 0, nil, func(c *scope) bool { return c.ends == endsAtOnce })
}

// choose makes a path that has just worked the current one. before is the view with which the check began, and why the failure of the
// direct path.
func (p *router) choose(before peers.View, via uint64, why error) {
	p.to.doubt.settle()
	switch {
	case via == before.Via && before.Contact == peers.Up:
		return
	case via == before.Via:
		// A ping from the time of the failure may still hang. It would mark the member as silent again.
		p.publish(before, via, nil, func(c *scope) bool { return c.start == 0 && !c.watched })
		return
	case via != 0 && before.Via == 0:
		p.passed = 0
		p.needed = returnProbes
		if time.Since(p.returned) < flapWindow {
			p.needed = flapProbes
		}
	}
	p.publish(before, via, why, func(c *scope) bool { return c.ends != endsByItself || c.start == 0 })
}

// publish sets the path, and closes the outgoing connections that are stale. If why is not nil, it reports the link as broken. It does
// nothing if the member has moved since before.
func (p *router) publish(before peers.View, via uint64, why error, stale func(*scope) bool) {
	t, r := p.t, p.to
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil || p.view().Address != before.Address {
		return
	}
	t.publishLocked(r, func(v *peers.View) { v.Via = via })
	r.disconnectLocked(nil, func(c *scope) bool { return c.outgoing && stale(c) })
	if why != nil {
		t.env.Problems.Raise(problems.BrokenLink, r.node, fmt.Sprintf(
			"the link from node %s to node %s at %s is broken (%v), so their traffic goes through node %s. Check the firewalls, routes "+
				"and MTU between the two. They use the link again when it works",
			t.name(t.env.NodeID), t.name(r.node), before.Address, why, t.name(via)))
	}
	r.poke()
	if via != before.Via {
		t.SendHellos() // which say whom this node reaches directly
	}
}
