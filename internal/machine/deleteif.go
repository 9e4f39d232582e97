package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// To seal a queue is to keep it empty or unused, from the check of a deletion's conditions until that deletion is decided.
//
// This file implements conditional deletion across logs. In a cluster, and for a transient queue, the queue whose conditions must be
// checked is in another log than the topology. So each such queue is first sealed in its own log. A sealed queue keeps meeting the
// conditions, because publishes are blocked as at a full queue, and so are new consumers. The metadata group then removes all the queues in
// one command, provided that they still have the revisions at which they were sealed.
//
// Only an update of the queue ends a seal. To give up, the caller therefore raises the revision in the metadata group, and the leader of
// that group does the same for a seal that has lasted too long. Whichever command is first in that log wins, so no queue is removed after
// it has accepted a message again.

func appendSeals(dst []byte, seals ...topology.Seal) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(seals)))
	for _, s := range seals {
		dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(s.Queue)), s.Revision)
	}
	return dst
}

func decodeSeals(r *wire.Reader) (seals []topology.Seal) {
	for range r.Count(2) {
		seals = append(seals, topology.Seal{Queue: model.QueueID(r.Uvarint()), Revision: r.Uvarint()})
	}
	return seals
}

// AppendSeal appends the command that seals queues of one log, all or none: the conditions, then count, and id and revision of each. The
// answer is AnswerError if a queue does not meet the conditions, and AnswerStale if it is gone or has another revision.
func AppendSeal(dst []byte, at model.Instant, only model.RemoveOnly, seals []topology.Seal) []byte {
	return appendSeals(append(model.AppendHeader(dst, model.CmdSeal, at), byte(only)), seals...)
}

func (m *Machine) seal(r *wire.Reader, out []Effect) (logapi.Answer, []Effect) {
	only, seals := model.RemoveOnly(r.Byte()), decodeSeals(r)
	if only == 0 || only > model.OnlyUnused|model.OnlyEmpty || m.Role.Declares() {
		r.Fail()
	}
	mustDecode(model.CmdSeal, r.Done())
	for _, s := range seals {
		q := m.queue(s.Queue)
		if q == nil || q.Revision != s.Revision {
			return logapi.Answer{Code: AnswerStale}, out
		}
		if err := m.queueRemovable(only, &q.Def); err != nil {
			return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
		}
	}
	for _, s := range seals {
		q := m.Queues[s.Queue]
		q.sealed |= only
		out = append(out, q.retireEffect())
	}
	return logapi.Answer{Code: AnswerOK}, out
}

// AppendRemoveSealed appends the beginning of a command for the metadata group: the seals. A whole command of AppendRemove follows. The
// answer is that of the removal, or AnswerStale if one of its queues is not among the seals with its present revision.
func AppendRemoveSealed(dst []byte, at model.Instant, seals []topology.Seal) []byte {
	return appendSeals(model.AppendHeader(dst, model.CmdRemoveSealed, at), seals...)
}

func (m *Machine) removeSealed(r *wire.Reader, out []Effect) (logapi.Answer, []Effect) {
	seals, removal := decodeSeals(r), r.Rest()
	if len(removal) < model.CommandHeader || model.CommandKind(removal[0]) != model.CmdRemove || !m.Role.Declares() {
		r.Fail()
	}
	mustDecode(model.CmdRemoveSealed, r.Err())
	d := NewDraft(m.Role, removal)
	if d == nil {
		return m.remove(nil, out)
	}
	sealed := make(map[topology.Seal]bool, len(seals))
	for _, s := range seals {
		sealed[s] = true
	}
	if slices.ContainsFunc(m.Topology.Seals(d.ds, m.Role == RoleMetadata), func(s topology.Seal) bool { return !sealed[s] }) {
		return logapi.Answer{Code: AnswerStale}, out
	}
	d.sealed = true
	return m.remove(d, out)
}

// AppendUnseal appends a command for the metadata group that raises the revision of each queue in seals, unless it has changed already.
func AppendUnseal(dst []byte, at model.Instant, seals []topology.Seal) []byte {
	return appendSeals(model.AppendHeader(dst, model.CmdUnseal, at), seals...)
}

func (m *Machine) unseal(r *wire.Reader, out []Effect) []Effect {
	seals := decodeSeals(r)
	if !m.Role.Declares() {
		r.Fail()
	}
	mustDecode(model.CmdUnseal, r.Done())
	next := m.Topology.Clone()
	for _, s := range seals {
		if def, ok := next.QueueByID(s.Queue); ok && def.ID != model.ParkingID && !m.holds(def) && next.Revision(def.ID) == s.Revision {
			next.RaiseRevision(def)
		}
	}
	m.Topology = next
	return append(out, Effect{Kind: EffectTopology})
}

// Sealed reports whether a deletion with conditions has sealed q.
func (q *Queue) Sealed() bool { return q.sealed != 0 }

// sealedForPublish reports whether q is sealed against messages.
func (q *Queue) sealedForPublish() bool { return q.sealed&model.OnlyEmpty != 0 }

// holdsPublishes reports whether a publish must wait for a seal to end, or behind the publishes that a seal has blocked. Only an update
// ends a seal, so a queue with revision 0 has none of the latter.
func (q *Queue) holdsPublishes() bool {
	return q.sealedForPublish() || q.blocked.over < q.blocked.given && q.Revision > 0 && q.rules.ordersPublishesBehindSeal()
}
