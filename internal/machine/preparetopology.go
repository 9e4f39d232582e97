package machine

import (
	"bytes"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// A command that declares or removes 100,000 bindings takes a second. So the broker has the next topology built before it proposes the
// command, with pauses in which other commands are applied. As in prepare.go, such a draft is not part of the state: a command that finds
// no draft, or one that is based on another topology, does the work itself. For clusters, see DraftEvent.

// Draft is a decoded CmdDeclare, CmdReconcile or CmdRemove, with the topology that results from it.
type Draft struct {
	cmd      []byte
	limits   topology.Limits // only for a declaration, like grouping
	grouping topology.Grouping
	only     model.RemoveOnly
	sealed   bool // the removal is part of a CmdRemoveSealed
	session  model.SessionID
	ds       []model.Declaration

	reconciling *reconciling // nil for the other kinds

	base      *topology.Topology // the topology that the draft is based on; nil: the fields below are not set yet
	rules     Rules              // those under which it was built
	had, next *topology.Topology // had is base with the limits of the command
	queues    []model.QueueDef   // the queues that the command creates or removes
	err       error
}

func (d *Draft) removes() bool { return model.CommandKind(d.cmd[0]) == model.CmdRemove }

// NewDraft decodes a command for a machine with that role, and keeps cmd. It panics as Apply does. It returns nil for a removal with
// settings that do not decode, which old logs may have, since their removals hold whole declarations.
func NewDraft(role Role, cmd []byte) *Draft {
	d, err := decodeDraft(role, cmd, func() {})
	mustDecode(model.CommandKind(cmd[0]), err)
	return d
}

// decodeDraft is NewDraft, but returns an error in place of the panic, and pauses as Prepare does.
func decodeDraft(role Role, cmd []byte, pause func()) (*Draft, error) {
	d, r := &Draft{cmd: cmd}, wire.NewReader(cmd)
	kind, _ := model.CommandKind(r.Byte()), r.Uint64()
	if r.Err() != nil {
		return nil, r.Err()
	}
	if kind == model.CmdReconcile {
		d.reconciling = decodeReconciling(&r)
	}
	if d.removes() {
		d.only = model.RemoveOnly(r.Byte())
	} else {
		d.limits = decodeLimits(&r)
	}
	d.session = model.SessionID(r.Uint64())
	list := r
	d.ds = model.DecodeDeclarationsCounted(&r, every(draftStep, pause))
	if r.Err() != nil && d.removes() && model.WellFormedDeclarations(list) {
		return nil, nil
	}
	if !d.removes() && role == RoleMetadata && r.Len() > 0 {
		d.grouping = topology.DecodeGrouping(&r)
	}
	return d, r.Done()
}

// draftStep is how many units of work Prepare does between two pauses. A unit is a plain declaration or binding.
const draftStep = 256

// Prepare builds the topology for d. Other methods of m, except Prepare, may be called during pause. It returns false if those have changed
// the topology, so that the work was in vain. With a nil d, it drops a draft whose command has not come.
func (m *Machine) Prepare(d *Draft, pause func()) bool {
	m.draft = nil
	if d == nil {
		return true
	}
	d.makeFrom(m.Topology, m.rules, every(draftStep, pause))
	m.draft = d
	return d.base == m.Topology
}

// every returns a function that calls f on every nth call.
func every(nth int, f func()) func() {
	n := 0
	return func() {
		n++
		if n%nth == 0 {
			f()
		}
	}
}

// Undrafted returns how many units of work on the topology the commands had to do themselves, for lack of a draft.
func (m *Machine) Undrafted() int { return m.undrafted }

// draftOf returns the prepared draft for cmd, or else a new one.
func (m *Machine) draftOf(cmd []byte) *Draft {
	d := m.draft
	if d == nil || !SameButForTime(d.cmd, cmd) {
		return NewDraft(m.Role, cmd)
	}
	m.draft = nil
	return d
}

// complete rebuilds d unless it is based on the present topology and rules.
func (m *Machine) complete(d *Draft) {
	if d.base != m.Topology || d.rules != m.rules {
		d.makeFrom(m.Topology, m.rules, func() { m.undrafted++ })
	}
}

// makeFrom builds the next topology from base. It calls each for every unit of work.
func (d *Draft) makeFrom(base *topology.Topology, rules Rules, each func()) {
	d.base = base
	d.rules = rules
	d.had = base
	d.next = nil
	d.err = model.CheckEach(d.ds, each, func(one []model.Declaration) error { return base.AnyLockedFor(d.session, one) })
	if d.err != nil {
		return
	}
	if d.removes() {
		d.next, d.queues, d.err = base.RemoveCounted(d.ds, each)
		return
	}
	d.had = base.WithLimits(d.limits)
	if d.reconciling != nil {
		d.reconciling.KeepUsed = rules.keepsUsedExchanges()
		d.next, d.queues, d.err = d.reconciling.Apply(d.had, d.ds, each)
		return
	}
	d.next, d.queues, d.err = d.had.DeclareCounted(d.ds, each)
}

// DraftEvent announces a long command to the replicas of the metadata group, so that they can prepare a Draft of it. In the
// log it is a message to no queue, which every machine ignores. The header is followed by
//
//	0 queues | flags, 0 | priority, 0 | verb | id, 8 | chunk, the rest
type DraftEvent struct {
	Verb  DraftVerb
	ID    uint64 // of the draft, chosen by its proposer
	Chunk []byte // a part of the announced command
}

// DraftVerb says what a replica is to do with a draft.
type DraftVerb byte

// The values are part of the data format.
const (
	DraftBegin DraftVerb = 1 + iota // begin the draft, or begin it again, unless there is another
	DraftChunk                      // append Chunk to its command
	DraftStep                       // work on it until the next pause
	DraftEnd                        // drop it
)

const toNoQueue = "\x00\x00\x00"

// AppendTo appends the command.
func (n DraftEvent) AppendTo(dst []byte, at model.Instant) []byte {
	dst = append(append(model.AppendHeader(dst, model.CmdEnqueue, at), toNoQueue...), byte(n.Verb))
	return append(wire.AppendUint64(dst, n.ID), n.Chunk...)
}

// DraftEventOf decodes cmd if it is a DraftEvent. Chunk is a slice of cmd.
func DraftEventOf(cmd []byte) (n DraftEvent, ok bool) {
	const verbAt = model.CommandHeader + len(toNoQueue)
	if len(cmd) < verbAt+9 || model.CommandKind(cmd[0]) != model.CmdEnqueue || string(cmd[model.CommandHeader:verbAt]) != toNoQueue {
		return n, false
	}
	r := wire.NewReader(cmd[verbAt+1:])
	return DraftEvent{Verb: DraftVerb(cmd[verbAt]), ID: r.Uint64(), Chunk: cmd[verbAt+9:]}, true
}

// SameButForTime reports whether two commands are equal apart from their times.
func SameButForTime(a, b []byte) bool {
	return len(a) == len(b) && len(a) >= model.CommandHeader && a[0] == b[0] &&
		bytes.Equal(a[model.CommandHeader:], b[model.CommandHeader:])
}

// pausesPerDraftStep is how many pauses of Prepare make one DraftStep. Steps are larger in a cluster, because each takes a commit.
const pausesPerDraftStep = 4

// PrepareAnnounced is NewDraft and Prepare for a command that arrived in DraftEvents. If the topology changes meanwhile, it starts over,
// for up to tries attempts in all. It does nothing if the command does not decode.
func (m *Machine) PrepareAnnounced(cmd []byte, tries int, pause func()) {
	pause = every(pausesPerDraftStep, pause)
	d, err := decodeDraft(m.Role, cmd, pause)
	for ; err == nil && d != nil && tries > 0; tries-- {
		if m.Prepare(d, pause) {
			return
		}
	}
}
