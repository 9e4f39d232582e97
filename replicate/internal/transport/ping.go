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
	// idlePingInterval is the shortest interval on a working connection. It can be long, because changes are sent at once, and a node
	// counts as silent only after seconds.
	idlePingInterval = 250 * time.Millisecond

	maxIdlePingInterval, maxHelloInterval = 2 * time.Second, 30 * time.Second

	// quickDials is how many times a connection that the peer has closed is dialed again at once, after 0, 1, 3, 7 ms and so on. A dying
	// process may close its connections a moment before its port.
	quickDials = 7

	// quickPings is how many pings may follow each other less than quickPause apart. The limit keeps two nodes from triggering each other's
	// pings without a break.
	quickPings, quickPause = 16, 5 * time.Millisecond
)

// PingInterval returns the time between two attempts to reach a member that does not answer.
func (t *Transport) PingInterval() time.Duration {
	return min(max(pingRTT*t.env.Timing.RTT, minPingInterval), maxPingInterval)
}

// pingIntervals returns the interval between pings of a member that answers, and the interval between those pings that carry a hello. The
// other pings are empty.
//
// Both the number of peers and the size of a hello grow with the cluster. So a large cluster sends hellos rarely, unless package rebalance
// finds that their content has changed. That keeps the cost for each node near that in a cluster of three.
func (t *Transport) pingIntervals() (pings, hellos time.Duration) {
	pings = max(t.PingInterval(), idlePingInterval)
	table := t.env.Cluster.Table()
	if table == nil || table.Replicas == 0 {
		return pings, pings
	}
	peers := time.Duration(len(table.Members) - 1)
	return max(pings, min(idlePingInterval*peers/2, maxIdlePingInterval)), max(pings, min(idlePingInterval*peers*peers/8, maxHelloInterval))
}

// pingLoop pings a member until it is removed or the transport closes. The pings have a connection of their own, so they never wait behind
// entries or snapshots.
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
		if pause == 0 { // a timer that is due at once can crash the race detector in a synctest bubble
			continue
		}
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
	defer l.hangUpKeepScope()
	quick, lastHello := 0, time.Now()
	for pings = 1; ; pings++ {
		pause, hellos := t.pingIntervals()
		poked, begin := r.poked, time.Now()
		empty := hellos > pause && begin.Sub(lastHello) < hellos-pause && quick < quickPings && pings > 2 && t.Flows(r.node)
		if quick >= quickPings {
			pause = minPingInterval
			poked = nil
		}
		select {
		case <-time.After(pause):
		case <-poked:
			empty = false
		case <-l.ended:
			return pings, l.endErr
		}
		quick++
		if time.Since(begin) > quickPause {
			quick = 0
		}
		if empty {
			_, err = t.exchange(r, l, framePing, nil)
			if err == nil {
				t.env.Peers.Touch(r.node)
			}
		} else {
			err = t.ping(r, l)
			lastHello = time.Now()
		}
		if err != nil {
			return pings, err
		}
	}
}

func (t *Transport) ping(r *remote, l *outbound) error {
	h, answered := t.helloFor(r.node), t.timeAnswer()
	answer, err := t.exchange(r, l, frameHello, h.Encode())
	if err == nil {
		_, err = t.acceptAnswer(r, l, answer)
	}
	if err == nil {
		answered(answer)
	}
	return err
}

// timeAnswer calls Env.Asking, if there is one.
func (t *Transport) timeAnswer() (answered func(*peers.Hello)) {
	if t.env.Asking == nil {
		return func(*peers.Hello) {}
	}
	return t.env.Asking()
}

// exchange sends a frameHello or a framePing, and returns the answer.
func (t *Transport) exchange(r *remote, l *outbound, kind uint16, body []byte) (answer *peers.Hello, _ error) {
	defer time.AfterFunc(t.probeTimeout(), r.doubt.raise).Stop()
	err := l.withSilenceTimeout(func() error {
		if err := write(l.conn, l.out.encodeBytes(kind, body, nil)); err != nil {
			return err
		}
		select {
		case answer = <-l.answers:
			return nil
		case <-l.ended:
			return l.endErr
		}
	})
	if err == nil && (answer == pong) != (kind == framePing) {
		err = ErrBadFrame
	}
	return answer, err
}

// pong stands for the answer to a framePing.
var pong = new(peers.Hello)

// search tries the other addresses of a member while that member does not answer on the direct path. It runs until the member is removed
// or the transport closes.
func (t *Transport) search(r *remote) {
	for {
		pings, _ := t.pingIntervals()
		if pings <= idlePingInterval || t.env.Peers.View(r.node).Contact != peers.Up {
			pings = t.PingInterval()
		}
		select {
		case <-time.After(2 * pings):
		case <-r.ctx.Done():
			return
		}
		if v := t.env.Peers.View(r.node); v.Contact == peers.Up && v.Via == 0 {
			continue
		}
		var attempts sync.WaitGroup
		for address := range t.otherAddresses(r.node) {
			attempts.Go(func() {
				scope := newScope(r.ctx)
				defer scope.release()
				// If the member is at this address, acceptHello records the move. The connection is of no further use.
				if l, err := t.dialWithHello(r, address, scope); err == nil {
					l.drop()
				}
			})
		}
		attempts.Wait()
	}
}

// noteUnreachable records why an attempt to reach a member has failed. It returns false if that says nothing about the member: the
// attempt was cancelled, or its connection has died alone.
func (t *Transport) noteUnreachable(r *remote, attempt *scope, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if attempt.ctx.Err() != nil {
		return false
	}
	if errors.Is(err, errSilent) && r.doubt.wasSettledLately() {
		return false
	}
	r.doubt.raise()
	now := peers.Silent
	unfit, refused := errors.AsType[wrongPeerError](err)
	switch {
	case refused:
		now = peers.Refused
		t.ReportRefusal(unfit.Refusal, r.node)
	case portClosed(err):
		now = peers.Gone
	}
	if t.env.Peers.View(r.node).Contact != now {
		// If the port is closed, pending attempts are left alone: they fail by themselves, or reach a process that has just started.
		r.disconnectLocked(attempt, func(c *scope) bool { return !c.pending || now != peers.Gone })
	}
	r.wrongPeer = unfit.Refusal
	r.peerRefusal = nil
	if time.Since(r.judged) > refusalTicks*silenceTick {
		r.ownRefusal = nil
	}
	t.publishLocked(r, func(v *peers.View) {
		v.Contact = now
		v.Failure = err
	})
	return true
}
