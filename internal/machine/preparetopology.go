package machine

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// A command that declares or removes 100,000 bindings takes a second. So the broker has the next topology built before it proposes the
// command, with pauses in which other commands are applied. As in prepare.go, such a draft is not part of the state: a command that finds
// no draft, or one that is based on another topology, does the work itself. For clusters, see draftevents.go.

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
// settings that do not decode, which earlier releases could write because they did not reduce declarations to their names.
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
