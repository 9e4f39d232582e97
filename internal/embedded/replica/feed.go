package replica

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A feed collects, at a host, the effects on the consumers of one guest. Every replica computes the same effects, so any host can feed a
// guest, and a guest that changes hosts catches up as after a snapshot. Nothing of a feed is in the log.
type feed struct {
	replica *Replica // fixed, as is this whole block
	session uint32
	wake    func()

	begun   bool // the first news was taken; guarded by Replica.mu, as are the fields below
	effects []machine.Effect
	told    map[model.ConsumerID]consumerView
}

const (
	// pushedBytes limits the messages that are sent ahead to one consumer, and those in one news. The guest asks for the others when it
	// needs them, so that a high prefetch costs it no memory.
	pushedBytes = 4 << 20
	// viewDelay is how long a guest may take to learn that a queue has messages for which its consumers have no room.
	viewDelay = 20 * time.Millisecond
)

// Feed implements engine.Sharer.
func (r *Replica) Feed(session uint32, wake func()) engine.Feed {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Log == nil || r.closing || r.IsGuest() {
		return nil
	}
	f := &feed{replica: r, session: session, wake: wake}
	r.feeds = append(r.feeds, f)
	return f
}

func (f *feed) Close() {
	r := f.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	r.feeds = slices.DeleteFunc(r.feeds, func(other *feed) bool { return other == f })
}

// feedLocked passes an effect on to the guest that has its consumer.
func (r *Replica) feedLocked(e *machine.Effect) {
	for _, f := range r.feeds {
		if f.session == e.Consumer.Session() && f.begun {
			f.effects = append(f.effects, *e)
			if len(f.effects) == 1 {
				f.wake()
			}
		}
	}
}

// reviewFeedsLocked is called after commands. Comparing the views of all consumers each time would cost more than the commands.
func (r *Replica) reviewFeedsLocked() {
	if r.reviewing || !slices.ContainsFunc(r.feeds, func(f *feed) bool { return len(f.told) > 0 }) {
		return
	}
	r.reviewing = true
	r.env.Clock.AfterFunc(viewDelay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.reviewing = false
		for _, f := range r.feeds {
			if len(f.told) > 0 {
				f.wake()
			}
		}
	})
}

// matters reports whether a pool may act differently on v than on before, without a delivery or an answer that would bring v anyway.
func (v consumerView) matters(before consumerView) bool {
	return v.deliverable == 0 != (before.deliverable == 0) || v.opens == 0 != (before.opens == 0) || v.grouped != before.grouped ||
		v.peers != before.peers
}

func (f *feed) Take(always bool) func([]byte) []byte {
	r := f.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	n := &news{clock: r.m.Clock, now: r.m.Now, effects: f.effects, first: !f.begun}
	always = always || n.first || len(n.effects) > 0
	views := make(map[model.ConsumerID]consumerView, len(f.told))
	for _, q := range r.m.Order {
		if n.first {
			n.queues = append(n.queues, q.Def.ID)
		}
		for id := range q.Subscribers {
			if id.Session() != f.session {
				continue
			}
			v := r.viewLocked(q, id)
			views[id] = v
			if v != f.told[id] {
				always = always || v.matters(f.told[id])
				n.views = append(n.views, v)
			}
			if n.first {
				h, _ := holdingOf(q, id)
				n.holdings = append(n.holdings, h)
			}
		}
	}
	if !always {
		return nil
	}
	f.begun = true
	f.effects = nil
	f.told = views
	slices.Sort(n.queues)
	return func(dst []byte) []byte {
		limit := len(dst) + pushedBytes
		return n.appendTo(dst, func(dst []byte, e *machine.Effect) []byte {
			if e.Kind != machine.EffectDeliver || len(dst) > limit || int64(views[e.Consumer].unacked)*int64(e.Size) > pushedBytes {
				return dst
			}
			if with, err := r.Reader.AppendStored(dst, e.Ref, e.Part); err == nil { // otherwise the guest asks, and gets the error
				return with
			}
			return dst
		})
	}
}
