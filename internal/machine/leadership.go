package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// AppendOpen appends the command with which a broker begins to lead this log. It starts a new session, and removes the consumers of earlier
// sessions. If those were lost with their process, each of their unacked messages counts a failure. The answer is AnswerNumber plus the
// number of the new session. A broker also sends this command when it closes, to remove all consumers in one step.
func AppendOpen(dst []byte, at model.Instant, lost bool) []byte {
	return wire.AppendBool(model.AppendHeader(dst, model.CmdOpen, at), lost)
}

// AppendOpenWithClock is AppendOpen, and also sets the Clock of the machine if now differs from before.
func AppendOpenWithClock(dst []byte, at model.Instant, lost bool, before, now Clock) []byte {
	dst = AppendOpen(dst, at, lost)
	if now != before {
		dst = now.appendTo(dst)
	}
	return dst
}

// aheadOfOpen returns the Clock.Ahead that holds from a CmdOpen on. Apply reads it first, because it already applies to the time of that
// command. r is behind the header.
func aheadOfOpen(r wire.Reader, before model.Instant) model.Instant {
	r.Bool()
	if r.Len() != clockBytes {
		return before
	}
	return decodeClock(&r).Ahead
}

// opening says what has preceded a new session.
type opening struct {
	lost        bool // the consumers of the last session were lost with their process
	interrupted bool // no broker led the log for a while, so no client could claim its consumers
}

// open starts a new session. It removes all consumers except those of nodes and those with a lease, and requeues their messages. If the
// consumers were lost, each of those messages counts a failure.
func (m *Machine) open(how opening, out []Effect) []Effect {
	m.session++
	m.resumeFlows()
	if !m.Shared {
		out = m.unpace(out)
	}
	if m.Role.Declares() && !m.Shared { // the transient queues of a cluster end with a session or a consumer
		if next := m.Topology.WithoutTransient(); next != m.Topology {
			m.Topology = next
			m.followDelayQueues()
			m.noteLostLetters()
			out = append(out, Effect{Kind: EffectTopology})
		}
	}
	m.keepAwaited(m.Now)
	for _, q := range m.Order {
		q = m.queue(q.Def.ID)
		out = q.leaveAll(func(c model.ConsumerID) bool { return !c.OfNode() }, how.lost, out)
		if how.interrupted {
			q.consumers.RenewUnclaimed(q.now)
		}
		q.beginLifetime()
		out = m.advance(q, out)
	}
	return m.deleteExpired(out)
}

// Opened reports whether a broker has led this log.
func (m *Machine) Opened() bool { return m.session > 0 }

// NoRenewal is the lease in the command of a leader to which the group was handed over. Nodes could renew and clients could claim all
// along, so a longer lease would only delay the jobs of those that are lost.
const NoRenewal time.Duration = 0

// AppendLead appends the command with which a broker begins to lead a shared log: the Clock of the machine, and a lease. All nodes keep
// their sessions for at least that lease, because none could renew while there was no leader. Unless it is NoRenewal, the leases of
// unclaimed consumers begin again too. The answer is that of AppendOpen.
func AppendLead(dst []byte, at model.Instant, now Clock, lease time.Duration) []byte {
	return wire.AppendUint64(now.appendTo(model.AppendHeader(dst, model.CmdLead, at)), uint64(lease))
}

// aheadOfLead is aheadOfOpen for the command of AppendLead.
func aheadOfLead(r wire.Reader) model.Instant { return decodeClock(&r).Ahead }

func (m *Machine) lead(r *wire.Reader, out []Effect) []Effect {
	c, lease := decodeClock(r), decodeLease(r)
	mustDecode(model.CmdLead, r.Done())
	m.Shared = true
	m.members.fresh = 0
	for i := range m.members.all {
		m.members.all[i].until = max(m.members.all[i].until, m.Now+lease)
	}
	handedOver := lease == model.Instant(NoRenewal) && m.rules.handoverRenewsNoLease()
	return m.open(opening{interrupted: !handedOver}, m.setWall(c.Offset, 0, out))
}

// Lead appends the effects that a broker must carry out when it begins to lead this log: all earlier effects whose work is not done.
func (m *Machine) Lead(out []Effect) []Effect {
	return m.LeadInSteps(out, func(out []Effect) []Effect { return out })
}

// LeadInSteps is Lead, but calls pause with the effects so far after every paceStep dying messages. Other methods of m may be called during
// pause.
func (m *Machine) LeadInSteps(out []Effect, pause func([]Effect) []Effect) []Effect {
	n := 0
	for _, q := range slices.Clone(m.Order) {
		q.inOrderOfDeath(func(d dying) {
			out = append(out, q.forwardEffect(d))
			n++
			if n%paceStep == 0 {
				out = pause(out)
			}
		})
		if q.lifetime.deleteReason != DeleteNone {
			out = append(out, q.retireEffect())
		}
		if m.Shared && q.resting.index != nil { // the last leader may have owed a wake
			q.askForWake(0)
			out = m.appendRests(q, out)
		}
		out = m.leadFlows(q, out)
	}
	m.woken = 0
	out = m.schedules.lead(out)
	if m.Role.Declares() {
		out = append(out, Effect{Kind: EffectTopology})
	}
	return m.wake(out)
}
