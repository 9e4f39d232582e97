package replicate

import (
	"errors"
	"sync"
	"time"
)

const (
	pingRTT             = 5
	pingLeast, pingMost = 50 * time.Millisecond, 500 * time.Millisecond
	pingEarlier         = 500 * time.Millisecond // a ping of an earlier release takes new connections
	pingIdle            = 250 * time.Millisecond // at least, on a line that works: news is sent at once, and silence takes seconds

	pingRarest, helloRarest = 2 * time.Second, 30 * time.Second

	// quickDials is how often a connection that just ends is opened again at once, after 0, 1, 3, 7 ms and so on. A process that dies may
	// close its connections a moment before its port.
	quickDials = 7

	// quickPings is how many pings may follow each other within quickPause. Two nodes must not keep each other pinging without a break.
	quickPings, quickPause = 16, 5 * time.Millisecond
)

func (t *transport) pingEvery() time.Duration {
	return min(max(pingRTT*t.env.Timing.RTT, pingLeast), pingMost)
}

// pingPauses returns the time between two pings of a member that answers, and between two of them that are hellos. The others are empty.
//
// A node has as many peers as there are members, and a hello grows with their number too. So in a large cluster hellos are rare unless they
// have news, see announceNews. That keeps the cost for a node at about that in a cluster of three.
func (t *transport) pingPauses() (pings, hellos time.Duration) {
	pings = max(t.pingEvery(), pingIdle)
	table := t.env.Cluster.table()
	if table == nil || table.Replicas == 0 {
		return pings, pings
	}
	peers := time.Duration(len(table.Members) - 1)
	return max(pings, min(pingIdle*peers/2, pingRarest)), max(pings, min(pingIdle*peers*peers/8, helloRarest))
}

// keepContact pings a member until it is removed, or Close. The pings have a connection of their own, so they never wait behind entries or
// snapshots.
func (t *transport) keepContact(r *remote) {
	for quick, rested := 0, true; r.over.Err() == nil; {
		tie := newTie(r.over)
		pings, err := t.pingOver(r, t.bind(r, tie), tie)
		if pings > 1 || pings == 1 && rested {
			quick = 0
		}
		pause := t.pingEvery()
		if hungUp(err) && quick < quickDials {
			pause = (1<<quick - 1) * time.Millisecond
			quick++
		} else if !t.unreached(r, tie, err) {
			pause = 0
		}
		tie.release()
		rested = pause == t.pingEvery()
		select {
		case <-time.After(pause):
		case <-r.poked:
		case <-r.over.Done():
		}
	}
}

// pingOver opens a line and pings over it until it fails. It returns how many answers came.
func (t *transport) pingOver(r *remote, address string, tie *tie) (pings int, _ error) {
	l, err := t.greetedLine(r, address, tie)
	if err != nil {
		return 0, err
	}
	l.watch()
	defer func() { l.hangUpOnly() }()
	quick, greeted := 0, time.Now()
	for pings = 1; ; pings++ {
		pause, hellos := t.pingPauses()
		poked, begin := r.poked, time.Now()
		empty := hellos > pause && begin.Sub(greeted) < hellos-pause && quick < quickPings && pings > 2 && t.flows(r.node)
		if l.answer == nil {
			pause = pingEarlier
			poked = nil
		} else if quick >= quickPings {
			pause = pingLeast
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
				t.env.Peers.touch(r.node)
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

func (t *transport) ping(r *remote, l *line) error {
	h := t.greeting(r.node)
	answer, err := l.exchange(frameHello, h.encode())
	if err == nil {
		_, err = t.answered(r, l, answer)
	}
	return err
}

// exchange sends a frameHello or a framePing, and returns the answer.
func (l *line) exchange(kind uint16, body []byte) (answer *hello, _ error) {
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
		err = errBadFrame
	}
	return answer, err
}

// pong stands for the answer to a framePing.
var pong = new(hello)

// pingEarlier pings a node that answers nothing but a farewell, and then closes the connection. It returns the line to go on with. That is
// opened first, so that a machine cannot vanish and return at another IP address between two lines.
func (t *transport) pingEarlier(r *remote, old *line) (*line, error) {
	l, err := t.greetedLine(r, old.address, old.tie)
	if err != nil {
		return old, err
	}
	l.watch()
	defer old.hangUpOnly()
	err = old.guard(func() error {
		_ = write(old.conn, farewell)
		<-old.ended
		return nil
	})
	if l.answer != nil { // it was upgraded, and the old line says nothing about the new process
		return l, nil
	}
	return l, err
}

// search tries the other addresses at which a member may be, while it does not answer. It runs until Close.
func (t *transport) search(r *remote) {
	for {
		pings, _ := t.pingPauses()
		if pings <= pingIdle || t.env.Peers.view(r.node).contact != contactUp {
			pings = t.pingEvery()
		}
		select {
		case <-time.After(2 * pings):
		case <-r.over.Done():
			return
		}
		if t.env.Peers.view(r.node).contact == contactUp {
			continue
		}
		var attempts sync.WaitGroup
		for address := range t.otherAddresses(r.node) {
			attempts.Go(func() {
				tie := newTie(r.over)
				defer tie.release()
				if l, err := t.greetedLine(r, address, tie); err == nil { // meet has entered the address if the member is there
					l.drop()
				}
			})
		}
		attempts.Wait()
	}
}

// unreached enters why an attempt to reach a member has failed. It returns false if the attempt was called off, and so shows nothing.
func (t *transport) unreached(r *remote, attempt *tie, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if attempt.ctx.Err() != nil {
		return false
	}
	now := contactSilent
	unfit, refused := errors.AsType[unfitError](err)
	switch {
	case refused:
		now = contactRefused
		t.complain(unfit.refusal, r.node)
	case portClosed(err):
		now = contactGone
	}
	if t.env.Peers.view(r.node).contact != now {
		// A closed port ends attempts by itself, and the next one may reach a process that has started meanwhile.
		r.cutLocked(attempt, func(c *tie) bool { return !c.pending || now != contactGone })
	}
	r.unfit = unfit.refusal
	r.theirs = nil
	if time.Since(r.judged) > complaintTicks*silenceTick {
		r.mine = nil
	}
	t.showLocked(r, func(v *peerView) {
		v.contact = now
		v.failure = err
	})
	return true
}
