package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// In a cluster, and for a transient queue, the conditions of a deletion are in other logs than the deletion. So each such queue is first
// sealed in its own log: if it meets the conditions it keeps meeting them, because publishes wait as at a full queue, and so do new
// consumers. The metadata group then removes all the queues in one command, provided that they still have the revisions at which they were
// sealed.
//
// Only a change of the queue ends a seal. To give up, the caller therefore raises the revision in the metadata group, and so does the
// leader of that group for a seal that has lasted too long. Whichever is first in that log wins, so no queue is removed after it has taken
// a message again.

// Seal names a queue at one revision.
type Seal struct {
	Queue    QueueID
	Revision uint64
}

func appendSeals(dst []byte, seals ...Seal) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(seals)))
	for _, s := range seals {
		dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(s.Queue)), s.Revision)
	}
	return dst
}

func decodeSeals(r *wire.Reader) (seals []Seal) {
	for range r.Count(2) {
		seals = append(seals, Seal{QueueID(r.Uvarint()), r.Uvarint()})
	}
	return seals
}

// AppendSeal appends the command that seals queues of one log, all or none: the conditions, then count, and id and revision of each. The
// answer is AnswerError if a queue does not meet the conditions, and AnswerStale if it is gone or has another revision.
func AppendSeal(dst []byte, at Instant, only RemoveOnly, seals []Seal) []byte {
	return appendSeals(append(AppendHeader(dst, CmdSeal, at), byte(only)), seals...)
}

func (m *Machine) seal(r *wire.Reader, out []Effect) (engine.Answer, []Effect) {
	only, seals := RemoveOnly(r.Byte()), decodeSeals(r)
	if only == 0 || only > OnlyUnused|OnlyEmpty || m.Role.Declares() {
		r.Fail()
	}
	mustDecode(CmdSeal, r.Done())
	for _, s := range seals {
		q := m.at(s.Queue)
		if q == nil || q.Revision != s.Revision {
			return engine.Answer{Code: AnswerStale}, out
		}
		if err := m.queueRemovable(only, &q.Def); err != nil {
			return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
		}
	}
	for _, s := range seals {
		q := m.Queues[s.Queue]
		q.sealed |= only
		out = append(out, q.retireEffect())
	}
	return engine.Answer{Code: AnswerOK}, out
}

// AppendRemoveSealed appends the beginning of a command for the metadata group: the seals. A whole command of AppendRemove follows. The
// answer is that of the removal, or AnswerStale if one of its queues is not among the seals with its present revision.
func AppendRemoveSealed(dst []byte, at Instant, seals []Seal) []byte {
	return appendSeals(AppendHeader(dst, CmdRemoveSealed, at), seals...)
}

func (m *Machine) removeSealed(r *wire.Reader, out []Effect) (engine.Answer, []Effect) {
	seals, removal := decodeSeals(r), r.Rest()
	if len(removal) < CommandHeader || CommandKind(removal[0]) != CmdRemove || !m.Role.Declares() {
		r.Fail()
	}
	mustDecode(CmdRemoveSealed, r.Err())
	d := NewDraft(m.Role, removal)
	if d == nil {
		return m.remove(nil, out)
	}
	sealed := make(map[Seal]bool, len(seals))
	for _, s := range seals {
		sealed[s] = true
	}
	if slices.ContainsFunc(m.Topology.Seals(d.ds, m.Role == RoleMetadata), func(s Seal) bool { return !sealed[s] }) {
		return engine.Answer{Code: AnswerStale}, out
	}
	d.sealed = true
	return m.remove(d, out)
}

// Seals returns those that a conditional removal of ds needs. separate says that the durable queues have other logs too.
func (t *Topology) Seals(ds []Declaration, separate bool) (seals []Seal) {
	for _, d := range ds {
		if d, ok := d.(Settings); ok {
			for _, def := range t.QueuesOf(d.Name) {
				if separate || def.Transient {
					seals = append(seals, Seal{def.ID, t.Revision(def.ID)})
				}
			}
		}
	}
	return seals
}

// AppendUnseal appends a command for the metadata group that raises the revisions in seals, where they are still the present ones.
func AppendUnseal(dst []byte, at Instant, seals []Seal) []byte {
	return appendSeals(AppendHeader(dst, CmdUnseal, at), seals...)
}

func (m *Machine) unseal(r *wire.Reader, out []Effect) []Effect {
	seals := decodeSeals(r)
	if !m.Role.Declares() {
		r.Fail()
	}
	mustDecode(CmdUnseal, r.Done())
	next := m.Topology.clone()
	for _, s := range seals {
		if def, ok := next.QueueByID(s.Queue); ok && def.ID != ParkingID && !m.holds(def) && next.Revision(def.ID) == s.Revision {
			btree.ReplaceOrInsert(next.updated, updated{def.ID, s.Revision + 1, next.Declared(def)})
		}
	}
	m.Topology = next
	return append(out, Effect{Kind: EffectTopology})
}

// Sealed reports whether a deletion with conditions has sealed q.
func (q *Queue) Sealed() bool { return q.sealed != 0 }

// takesNone reports whether q is sealed against messages.
func (q *Queue) takesNone() bool { return q.sealed&OnlyEmpty != 0 }

// holdsPublishes reports whether a publish must wait for a seal, or for the publishes that did. Only a change ends a seal.
func (q *Queue) holdsPublishes() bool {
	return q.takesNone() || q.turns.over < q.turns.given && q.Revision > 0 && q.rules >= RulesSeals
}
