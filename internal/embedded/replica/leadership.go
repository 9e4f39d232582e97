package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// session is the state of the session that this broker opens each time it begins to lead. It is guarded by Replica.mu.
type session struct {
	id        uint32
	consumers uint32 // consumer IDs issued in this session
	term      uint64 // how often this replica has begun to lead
	resuming  bool   // the clock of the machine may be wrong for this broker, and leadLocked is about to correct it
	err       error  // why consumers cannot attach; nil while the session is open. Final once Close has begun
}

// Lead implements engine.Machine. It may be called before Opened.
func (r *Replica) Lead(leading bool) {
	r.elected.Store(leading)
	if !leading {
		defer func() { // after mu is released
			if !r.env.Mode.AnyNode() {
				r.endWaits(r.env.LostLog)
			}
			r.env.On.Deposed(r)
		}()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.leading == leading:
	case leading:
		r.beginLocked()
	default:
		r.leading = false
		r.timer.tick = 0
		r.setTimerLocked()
		r.serveLocked(errNoSession)
		for id, c := range r.consumers {
			if !id.OfNode() {
				r.endLocked(c, r.env.LostLog)
			}
		}
	}
}

// beginLocked makes this replica act as the leader. In a cluster it must know the time first.
func (r *Replica) beginLocked() {
	wait := r.env.Mode.BeforeLead(r.Number, r.m)
	if wait == nil {
		r.leading = true
		if r.Log != nil {
			r.leadLocked()
		}
		return
	}
	r.goroutines.Go(func() { // ends when the node knows the time, or with the broker
		if !wait() {
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.elected.Load() && !r.leading && !r.closing {
			r.beginLocked()
		}
	})
}

// leadLocked opens a session in which consumers can attach, and then has the machine repeat its pending effects. In the other order,
// messages that become due would be delivered to the consumers of the previous session, which no longer exist, and would fail.
func (r *Replica) leadLocked() {
	r.session.term++
	r.session.resuming = r.m.Opened()
	term := r.session.term
	r.goroutines.Go(func() { // ends with the answer, which comes at the latest when the log is closed
		if !r.InMemory {
			r.env.Mode.SetRules(r)
		}
		set := r.env.Clock.Correction()
		r.mu.Lock()
		lease := r.env.Mode.Lease(r.Number, r.m)
		before, now := r.m.Clock, r.resumeLocked(set)
		if term == r.session.term {
			r.session.resuming = r.session.resuming || now != before
		}
		r.mu.Unlock()
		if by := time.Duration(now.Offset - before.Offset); r.Number == 1 && by.Abs() > time.Second {
			r.env.Log.Warn("the clock was set since it was last checked: times of day follow it, durations do not", "by", by)
		}
		answer, err := r.Call(context.Background(), Lazily, func(dst []byte, at model.Instant) []byte {
			if lease != 0 {
				return machine.AppendLead(dst, at, now, lease)
			}
			return machine.AppendOpenWithClock(dst, at, r.env.Mode.Alone(), before, now)
		})
		if err != nil {
			r.env.Log.Warn("consumers cannot attach, since no session was opened", "shard", r.Number, "err", err)
		} else if lease != 0 {
			r.KeepTime() // which resumeLocked leaves undone for a long queue
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.session.resuming = r.session.resuming && term != r.session.term
		if term == r.session.term && r.leading && !r.closing {
			r.runLocked(nil, r.m.LeadInSteps(nil, func(out []machine.Effect) []machine.Effect {
				r.runLocked(nil, out)
				r.yieldLocked()
				return out[:0]
			}))
		}
		if err != nil {
			if term == r.session.term { // otherwise another open is under way, or has succeeded
				r.serveLocked(err)
				r.leadAgainLocked(term)
			}
			return
		}
		// If leadership was lost and won again meanwhile another open is under way. It ends this session, and consumers that attach in this
		// session until then must be told.
		session := uint32(answer.Code - machine.AnswerNumber)
		if !r.leading || r.closing || session <= r.session.id {
			return
		}
		r.session.id = session
		r.session.consumers = 0
		for id, c := range r.consumers {
			if id.Session() != session && !id.OfNode() {
				r.endLocked(c, r.env.LostLog)
			}
		}
		r.serveLocked(nil)
		r.env.On.Led() // the replica may have missed a change of its queue
	})
}

// leadAgainLocked retries, after a backoff, to lead the replica for all nodes. Calls block until that has succeeded.
func (r *Replica) leadAgainLocked(term uint64) {
	if r.closing || r.env.Mode.Lease(r.Number, r.m) == 0 {
		return
	}
	r.env.Clock.AfterFunc(retryBackoff, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if term == r.session.term && r.leading && !r.closing {
			r.leadLocked()
		}
	})
}

// errNoSession means that a session is about to be opened.
var errNoSession = errors.New("no session yet")

func (r *Replica) serveLocked(err error) {
	if r.closing {
		return
	}
	r.session.err = err
	r.announceLocked()
}

// Serves waits until consumers can attach here.
func (r *Replica) Serves(ctx context.Context) error {
	if err := r.env.Mode.AwaitEntry(ctx); err != nil {
		return err
	}
	anywhere := r.env.Mode.AnyNode()
	for {
		r.mu.Lock()
		serving, leading, shared, over, changed := r.session.err, r.leading, r.shared, r.closing, r.changed
		r.mu.Unlock()
		switch {
		case over || !anywhere && serving != nil && !errors.Is(serving, errNoSession):
			return serving
		case anywhere && (shared || r.IsGuest()):
			return nil
		case anywhere: // its first leader is about to share it
		case !leading:
			return r.env.LostLog
		case serving == nil:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// resumeLocked returns the clock with which the machine continues under this broker. set is the correction of the broker's clock.
func (r *Replica) resumeLocked(set model.Instant) machine.Clock {
	if !r.m.Shared {
		return r.m.Resume(r.env.Now(), set, r.env.Clock.Corrects())
	}
	now := r.m.Clock
	if !r.m.WallIsLong() {
		now.Offset, _ = now.OffsetFor(set)
	}
	return now
}

// SetRules switches the rules of the machine for the commands that are proposed from now on.
func (r *Replica) SetRules(rules machine.Rules) {
	if !r.InMemory {
		_ = r.Propose(&posting{env: r.env, how: Passing, encode: rules.AppendTo}) // the next command finds an error too
	}
}

// EndSession removes all consumers with one command, by opening another session.
func (r *Replica) EndSession() {
	set := r.env.Clock.Correction()
	r.mu.Lock()
	before := r.m.Clock
	r.mu.Unlock()
	now := before
	now.Offset, _ = before.OffsetFor(set)
	// An error means that the log has failed or is led elsewhere. The messages are requeued from there.
	_ = r.Post(func(dst []byte, at model.Instant) []byte {
		return machine.AppendOpenWithClock(dst, at, false, before, now)
	})
}

// RemoveNode removes the consumers of this node's session, and leaves those of other nodes.
func (r *Replica) RemoveNode(session uint32) {
	r.mu.Lock()
	consumed := r.consumed // some may have just ended without a detach
	r.mu.Unlock()
	if consumed && !r.gone.Load() {
		_ = r.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendDropSession(dst, at, session, false) })
	}
}

// MayHaveSession reports whether consumers of a session of this node may be attached.
func (r *Replica) MayHaveSession(session uint32) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.IsGuest() && r.consumed && session != 0 || slices.Contains(r.m.Sessions(nil), session)
}

// NextConsumer returns an id in the session that this broker has opened as the leader.
func (r *Replica) NextConsumer() model.ConsumerID {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.session.consumers++
	return model.ConsumerID(r.session.id)<<32 | model.ConsumerID(r.session.consumers)
}

// LeadingLocked reports whether this replica acts as the leader. That begins some time after IsLeader, when the node knows the time.
func (r *Replica) LeadingLocked() bool { return r.leading }

// IsLeader reports whether the engine has made this replica the leader.
func (r *Replica) IsLeader() bool { return r.elected.Load() }

// Elsewhere reports whether another node carries out the effects. Where only leaders propose it is false, and the log refuses instead.
func (r *Replica) Elsewhere() bool { return r.env.Mode.AnyNode() && !r.elected.Load() }
