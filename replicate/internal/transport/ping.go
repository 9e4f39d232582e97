package transport

import (
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

const (
	pingRTT                          = 5
	minPingInterval, maxPingInterval = 50 * time.Millisecond, 500 * time.Millisecond
	pingEarlier                      = 500 * time.Millisecond // a ping of an earlier release takes new connections
	// pingIdle is the shortest interval on a connection that works: news is sent at once, and silence takes seconds to count.
	pingIdle = 250 * time.Millisecond

	maxIdlePingInterval, maxHelloInterval = 2 * time.Second, 30 * time.Second

	// quickDials is how often a connection that just ends is opened again at once, after 0, 1, 3, 7 ms and so on. A process that dies may
	// close its connections a moment before its port.
	quickDials = 7

	// quickPings is how many pings may follow each other within quickPause. Two nodes must not keep each other pinging without a break.
	quickPings, quickPause = 16, 5 * time.Millisecond
)

// PingInterval returns the time between two attempts to reach a member that does not answer.
func (t *Transport) PingInterval() time.Duration {
	return min(max(pingRTT*t.env.Timing.RTT, minPingInterval), maxPingInterval)
}

// pingPauses returns the time between two pings of a member that answers, and between two of them that are hellos. The others are empty.
//
// A node has as many peers as there are members, and a hello grows with their number too. So in a large cluster hellos are rare unless they
// have news, see announceNews. That keeps the cost for a node at about that in a cluster of three.
func (t *Transport) pingPauses() (pings, hellos time.Duration) {
	pings = max(t.PingInterval(), pingIdle)
	table := t.env.Cluster.Table()
	if table == nil || table.Replicas == 0 {
		return pings, pings
	}
	peers := time.Duration(len(table.Members) - 1)
	return max(pings, min(pingIdle*peers/2, maxIdlePingInterval)), max(pings, min(pingIdle*peers*peers/8, maxHelloInterval))
}

// pingLoop pings a member until it is removed, or Close. The pings have a connection of their own, so they never wait behind entries or
// snapshots.
func (t *Transport) pingLoop(r *remote) {
	for quick, rested := 0, true; r.ctx.Err() == nil; {
		scope := newScope(r.ctx)
		pings, err := t.pingOver(r, t.bind(r, scope), scope)
		if pings > 1 || pings == 1 && rested {
			quick = 0
		}
		pause := t.PingInterval()
		if hungUp(err) && quick < quickDials {
			pause = (1<<quick - 1) * time.Millisecond
			quick++
		} else if !t.noteUnreachable(r, scope, err) {
			pause = 0
		}
		scope.release()
		rested = pause == t.PingInterval()
		select {
		case <-time.After(pause):
		case <-r.poked:
		case <-r.ctx.Done():
		}
	}
}

// pingOver opens a connection and pings over it until it fails. It returns how many answers came.
func (t *Transport) pingOver(r *remote, address string, scope *scope) (pings int, _ error) {
	l, err := t.dialWithHello(r, address, scope)
	if err != nil {
		return 0, err
	}
	l.watch()
	defer func() { l.hangUpOnly() }()
	quick, greeted := 0, time.Now()
	for pings = 1; ; pings++ {
		pause, hellos := t.pingPauses()
		poked, begin := r.poked, time.Now()
		empty := hellos > pause && begin.Sub(greeted) < hellos-pause && quick < quickPings && pings > 2 && t.Flows(r.node)
		if l.answer == nil {
			pause = pingEarlier
			poked = nil
		} else if quick >= quickPings {
			pause = minPingInterval
			poked = nil
		}
		select {
		case <-time.After(pause):
		case <-poked:
			empty = false
		case <-l.ended:
			return pings, l.why
		}
		quick++
		if time.Since(begin) > quickPause {
			quick = 0
		}
		switch {
		case l.answer == nil:
			l, err = t.pingEarlier(r, l)
		case empty:
			_, err = l.exchange(framePing, nil)
			if err == nil {
				t.env.Peers.Touch(r.node)
			}
		default:
			err = t.ping(r, l)
			greeted = time.Now()
		}
		if err != nil {
			return pings, err
		}
	}
}

func (t *Transport) ping(r *remote, l *outbound) error {
	h := t.helloFor(r.node)
	answer, err := l.exchange(frameHello, h.Encode())
	if err == nil {
		_, err = t.answered(r, l, answer)
	}
	return err
}

// exchange sends a frameHello or a framePing, and returns the answer.
func (l *outbound) exchange(kind uint16, body []byte) (answer *peers.Hello, _ error) {
	err := l.guard(func() error {
		if err := write(l.conn, l.out.encodeBytes(kind, body, nil)); err != nil {
			return err
		}
		select {
		case answer = <-l.answers:
			return nil
		case <-l.ended:
			return l.why
		}
	})
	if err == nil && (answer == pong) != (kind == framePing) {
		err = ErrBadFrame
	}
	return answer, err
}

// pong stands for the answer to a framePing.
var pong = new(peers.Hello)

// pingEarlier pings a node that answers nothing but a close frame, and then closes the connection. It returns the connection to go on with.
// That is opened first, so that a machine cannot vanish and return at another IP address between two connections.
func (t *Transport) pingEarlier(r *remote, old *outbound) (*outbound, error) {
	l, err := t.dialWithHello(r, old.address, old.scope)
	if err != nil {
		return old, err
	}
	l.watch()
	defer old.hangUpOnly()
	err = old.guard(func() error {
		_ = write(old.conn, closeFrame)
		<-old.ended
		return nil
	})
	if l.answer != nil { // it was upgraded, and the old connection says nothing about the new process
		return l, nil
	}
	return l, err
}

// search tries the other addresses at which a member may be, while it does not answer. It runs until Close.
func (t *Transport) search(r *remote) {
	for {
		pings, _ := t.pingPauses()
		if pings <= pingIdle || t.env.Peers.View(r.node).Contact != peers.Up {
			pings = t.PingInterval()
		}
		select {
		case <-time.After(2 * pings):
		case <-r.ctx.Done():
			return
		}
		if t.env.Peers.View(r.node).Contact == peers.Up {
			continue
		}
		var attempts sync.WaitGroup
		for address := range t.otherAddresses(r.node) {
			attempts.Go(func() {
				scope := newScope(r.ctx)
				defer scope.release()
				if l, err := t.dialWithHello(r, address, scope); err == nil { // meet has entered the address if the member is there
					l.drop()
				}
			})
		}
		attempts.Wait()
	}
}

// noteUnreachable enters why an attempt to reach a member has failed. It returns false if the attempt was called off, and so shows nothing.
func (t *Transport) noteUnreachable(r *remote, attempt *scope, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if attempt.ctx.Err() != nil {
		return false
	}
	now := peers.Silent
	unfit, refused := errors.AsType[unfitError](err)
	switch {
	case refused:
		now = peers.Refused
		t.ReportRefusal(unfit.Refusal, r.node)
	case portClosed(err):
		now = peers.Gone
	}
	if t.env.Peers.View(r.node).Contact != now {
		// A closed port ends attempts by itself, and the next one may reach a process that has started meanwhile.
		r.cutLocked(attempt, func(c *scope) bool { return !c.pending || now != peers.Gone })
	}
	r.unfit = unfit.Refusal
	r.theirs = nil
	if time.Since(r.judged) > complaintTicks*silenceTick {
		r.mine = nil
	}
	t.publishLocked(r, func(v *peers.View) {
		v.Contact = now
		v.Failure = err
	})
	return true
}
