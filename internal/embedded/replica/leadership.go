package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Leadership follows the engine's elections. Each time this broker becomes the leader of the replica, it opens a session with a command.
// Consumers can attach once that command is applied. In a cluster they belong to their node's session instead, and outlast the leader.
type Leadership struct {
	core
	replica   leaderWork
	consumers *consumer.Set
	setbacks  *Setbacks
	letters   *DeadLetters

	elected atomic.Bool // the engine has made this replica the leader
	opened  atomic.Bool // it has opened a session since then; unlike sessionErr, this holds while the broker closes

	// The replica lock guards the fields below.
	leading      bool   // the replica acts as the leader; in a cluster that begins only when the node knows the time
	shared       bool   // Machine.Shared, as last announced
	term         uint64 // how often the replica has begun to lead
	resuming     bool   // the machine's clock may be wrong for this broker, and openSessionLocked is about to correct it
	session      uint32
	sessionErr   error  // why consumers cannot attach; nil while the session is open
	lastConsumer uint32 // how many consumer IDs were issued in this session
}

// leaderWork is what Leadership asks of the rest of the replica.
type leaderWork interface {
	chooseRules()
	keepTime()
	runEffectsLocked(logapi.Bodies, []machine.Effect)
	stopTicksLocked()
}

// errNoSession means that no session is open, but one may be opened soon.
var errNoSession = errors.New("no session yet")

// Elected reports whether the engine has made this replica the leader.
func (l *Leadership) Elected() bool { return l.elected.Load() }

// logFailed reports whether the log of a single process has failed. Nothing else ends the leadership there.
func (l *Leadership) logFailed() bool { return l.alone() && !l.Elected() }

// LeadingLocked reports whether this replica acts as the leader. That begins some time after Elected, when the node knows the time.
func (l *Leadership) LeadingLocked() bool { return l.leading }

// Elsewhere reports whether another node is the leader and carries out the effects. If only leaders may propose it is always false, and the
// log refuses the proposals of a follower instead.
func (l *Leadership) Elsewhere() bool { return l.env.Mode.AnyNode() && !l.elected.Load() }

// HasSession reports whether this broker leads the replica and has opened its session. The machine has then reported all its dead letters
// to this broker.
func (l *Leadership) HasSession() bool {
	l.state.Lock()
	defer l.state.Unlock()
	return l.leading && l.sessionErr == nil && !l.state.ClosingLocked()
}

// Serves implements direct.Replica. A leader without a lease or with a sick disk may have kept others from renewing and claiming.
func (r *Replica) Serves() bool {
	return r.Leader.opened.Load() && !r.Joining() && !r.env.Disk.Status().State.Sick()
}

func (l *Leadership) resumingLocked() bool { return l.resuming }

// win is called when the engine has made this replica the leader.
func (l *Leadership) win() {
	l.elected.Store(true)
	l.state.Lock()
	defer l.state.Unlock()
	if !l.leading {
		l.beginLocked()
	}
}

// lose is called when this replica is no longer the leader. The consumers of a node's session stay, since they do not depend on the leader.
func (l *Leadership) lose() {
	l.elected.Store(false)
	l.state.Lock()
	defer l.state.Unlock()
	l.opened.Store(false)
	if l.leading {
		l.leading = false
		l.letters.endTermLocked()
		l.replica.stopTicksLocked()
		l.setSessionErrLocked(errNoSession)
		why := l.env.LostLog
		if l.env.Ownership.Replaced() {
			why = backend.ErrHandedOver
		} else if refusal := l.env.Uploader.Refusal(); refusal != nil {
			why = refusal
		}
		l.consumers.EndWhereLocked(why, func(id model.ConsumerID) bool { return !id.OfNode() })
	}
}

// beginLocked makes this replica act as the leader. In a cluster it may first have to wait until the node knows the time.
func (l *Leadership) beginLocked() {
	wait := l.env.Mode.BeforeLead(l.log.Number(), l.state.MachineLocked())
	if wait == nil {
		l.leading = true
		if l.log.IsOpen() {
			l.openSessionLocked()
		}
		return
	}
	l.state.Go(func() { // ends when the node knows the time, or with the broker
		if !wait() {
			return
		}
		l.state.Lock()
		defer l.state.Unlock()
		if l.elected.Load() && !l.leading && !l.state.ClosingLocked() {
			l.beginLocked()
		}
	})
}

// logOpenedLocked opens the session of a replica that became the leader before it had its log.
func (l *Leadership) logOpenedLocked() {
	if l.leading {
		l.openSessionLocked()
	}
}

// openSessionLocked opens a session in which consumers can attach, and then makes the machine repeat its pending effects. In the other
// order, messages that become due would be delivered to the consumers of the previous session. Those no longer exist, so the deliveries
// would fail.
func (l *Leadership) openSessionLocked() {
	l.term++
	l.letters.endTermLocked()
	l.resuming = l.state.MachineLocked().Opened()
	term := l.term
	l.state.Go(func() { // ends with the answer, which comes at the latest when the log is closed
		answer, err := l.proposeSession(term)
		l.state.Lock()
		defer l.state.Unlock()
		l.resuming = l.resuming && term != l.term
		if l.leadsInLocked(term) {
			l.repeatEffectsLocked(term)
		}
		if err == nil {
			l.sessionOpenedLocked(uint32(answer.Code - machine.AnswerNumber))
		} else if term == l.term { // otherwise a later attempt is under way, or has succeeded
			l.setSessionErrLocked(err)
			l.retryLocked(term)
		}
	})
}

// leadsInLocked reports whether term is still the current one, and the replica still leads.
func (l *Leadership) leadsInLocked(term uint64) bool {
	return term == l.term && l.leading && !l.state.ClosingLocked()
}

// proposeSession proposes the command that opens a session and sets the machine's clock, and waits for the answer.
func (l *Leadership) proposeSession(term uint64) (logapi.Answer, error) {
	if l.log.FollowsRules() {
		l.replica.chooseRules()
	}
	correction := l.env.Mode.WallCorrection()
	l.state.Lock()
	m := l.state.MachineLocked()
	lease := l.env.Mode.Lease(l.log.Number(), m)
	before, now := m.Clock, l.resumedClockLocked(correction)
	if term == l.term {
		l.resuming = l.resuming || now != before
	}
	l.state.Unlock()
	if by := time.Duration(now.Offset - before.Offset); l.log.Number() == MetadataNumber && by.Abs() > time.Second {
		l.env.Log.Warn("the clock was set since it was last checked: times of day follow it, durations do not", "by", by)
	}
	l.setbacks.note(now.Offset, true)
	how := commandlog.Lazily
	if lease == 0 && !model.Near(now.Offset, before.Offset, minStep) {
		how = commandlog.DurablyEarlyEvenIfFull // after a power cut, the next start would otherwise not count the time of this run
	}
	renewal := lease
	if l.log.Group != nil && l.log.Group.JustHandedOver() {
		renewal = machine.NoRenewal
	}
	answer, err := l.log.Call(context.Background(), how, func(dst []byte, at model.Instant) []byte {
		if lease != 0 {
			return machine.AppendLead(dst, at, now, renewal)
		}
		return machine.AppendOpenWithClock(dst, at, l.env.Mode.Alone(), before, now)
	})
	if err != nil {
		l.env.Log.Warn("consumers cannot attach, since no session was opened", "shard", l.log.Number(), "err", err)
	} else if lease != 0 {
		l.replica.keepTime() // resumedClockLocked does not correct the wall clock of a long queue
	}
	return answer, err
}

// resumedClockLocked returns the clock with which the machine continues under this broker. correction is that of the broker's clock.
func (l *Leadership) resumedClockLocked(correction model.Instant) machine.Clock {
	m := l.state.MachineLocked()
	if !m.Shared {
		return m.Resume(l.env.Now(), correction, l.env.Clock.Corrects())
	}
	now := m.Clock
	if !m.WallIsLong() {
		now.Offset, _ = now.OffsetFor(correction)
	}
	return now
}

// repeatEffectsLocked carries out the effects that an earlier leader may have left undone. It releases the lock between steps, and leaves
// the rest to the next term if term ends meanwhile.
func (l *Leadership) repeatEffectsLocked(term uint64) {
	step := func(effects []machine.Effect, next reportPhase) {
		if l.leadsInLocked(term) {
			l.letters.enterLocked(inStep)
			l.replica.runEffectsLocked(nil, effects)
			l.letters.enterLocked(next)
		}
	}
	rest := l.state.MachineLocked().LeadInSteps(nil, func(effects []machine.Effect) []machine.Effect {
		step(effects, betweenSteps)
		l.state.YieldLocked()
		return effects[:0]
	})
	step(rest, afterRepetition)
}

// sessionOpenedLocked lets consumers attach in a session, and ends those of earlier sessions.
//
// If the leadership was lost and won again meanwhile, the command for another session is under way. It will end this session, and the call
// for it will then end the consumers that have attached in between.
func (l *Leadership) sessionOpenedLocked(session uint32) {
	if !l.leading || l.state.ClosingLocked() || session <= l.session {
		return
	}
	l.opened.Store(true)
	l.session = session
	l.lastConsumer = 0
	l.consumers.EndWhereLocked(l.env.LostLog, func(id model.ConsumerID) bool { return id.Session() != session && !id.OfNode() })
	l.setSessionErrLocked(nil)
	l.env.On.Leading() // the replica may have missed an update of its queue
}

// retryLocked opens the session again after a backoff, if this broker leads for all nodes. Their calls block until that has succeeded.
func (l *Leadership) retryLocked(term uint64) {
	if l.state.ClosingLocked() || l.env.Mode.Lease(l.log.Number(), l.state.MachineLocked()) == 0 {
		return
	}
	l.env.Clock.AfterFunc(proposeAgainAfter, func() {
		l.state.Lock()
		defer l.state.Unlock()
		if l.leadsInLocked(term) {
			l.openSessionLocked()
		}
	})
}

func (l *Leadership) setSessionErrLocked(err error) {
	if !l.state.ClosingLocked() {
		l.sessionErr = err
		l.state.AnnounceLocked()
	}
}

// appliedLocked is called after commands, and with no entries after a snapshot. It wakes the goroutines that wait for what they have
// changed.
func (l *Leadership) appliedLocked(entries []logapi.Entry) {
	m := l.state.MachineLocked()
	changed := m.Shared && !l.shared
	l.shared = l.shared || m.Shared
	if l.log.Number() == MetadataNumber {
		changed = l.env.Mode.Applied(m, entries, l.leading) || changed
	}
	if changed {
		l.state.AnnounceLocked()
	}
}

// forgetSharedLocked is called when the machine has returned to its initial state.
func (l *Leadership) forgetSharedLocked() { l.shared = false }

// AwaitServing returns nil when consumers can attach on this node.
func (l *Leadership) AwaitServing(ctx context.Context) error {
	if err := l.env.Mode.AwaitReady(ctx); err != nil {
		return err
	}
	anyNode := l.env.Mode.AnyNode()
	for {
		l.state.Lock()
		sessionErr, leading, shared := l.sessionErr, l.leading, l.shared
		closeErr, changed := l.state.CloseErrLocked(), l.state.ChangedLocked()
		l.state.Unlock()
		switch {
		case closeErr != nil:
			return closeErr
		case !anyNode && sessionErr != nil && !errors.Is(sessionErr, errNoSession):
			return sessionErr
		case anyNode && (shared || l.state.IsProxy()):
			return nil
		case anyNode: // the first leader of the group is about to open it for all nodes
		case !leading:
			return l.env.LostLog
		case sessionErr == nil:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// NextConsumerID returns a consumer ID in the session that this broker has opened as the leader.
func (l *Leadership) NextConsumerID() model.ConsumerID {
	l.state.Lock()
	defer l.state.Unlock()
	l.lastConsumer++
	return model.ConsumerID(l.session)<<32 | model.ConsumerID(l.lastConsumer)
}

// EndSession removes all consumers with one command, by opening another session.
func (l *Leadership) EndSession() {
	correction := l.env.Mode.WallCorrection()
	l.state.Lock()
	before := l.state.MachineLocked().Clock
	l.state.Unlock()
	now := before
	now.Offset, _ = before.OffsetFor(correction)
	l.setbacks.note(now.Offset, false)
	// An error means that the log has failed or is led elsewhere. The next session then requeues the messages.
	_ = l.log.Post(func(dst []byte, at model.Instant) []byte {
		return machine.AppendOpenWithClock(dst, at, false, before, now)
	})
}

// SetRules switches the rules of the machine for the commands that are proposed from now on.
func (l *Leadership) SetRules(rules machine.Rules) {
	if l.log.FollowsRules() {
		_ = l.log.PostAs(commandlog.LazilyEvenIfFull, rules.AppendTo) // the next command would get the same error
	}
}

// LeadForAllNodes makes a leader open a session for all nodes, unless its log has one. A node calls it when it has joined, because a leader
// that did not know the time of the cluster may have opened none.
func (l *Leadership) LeadForAllNodes() {
	l.state.Lock()
	defer l.state.Unlock()
	if l.leading && !l.state.MachineLocked().Shared && l.log.IsOpen() && !l.state.ClosingLocked() {
		l.openSessionLocked()
	}
}
