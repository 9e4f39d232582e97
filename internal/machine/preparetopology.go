package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A command that declares or removes a hundred thousand bindings takes a second. So the broker has the next topology made before it
// proposes the command, with pauses in which other commands are applied. As in prepare.go that is no part of the state: a command that
// finds no draft, or one of another topology, does the work itself. For a cluster see draftnotice.go.

// Draft is a decoded CmdDeclare, CmdReconcile or CmdRemove, and what it makes of a topology.
type Draft struct {
	cmd      []byte
	limits   TopologyLimits // of a declaration, as is grouping
	grouping Grouping
	only     RemoveOnly
	sealed   bool // the removal is part of a CmdRemoveSealed
	session  SessionID
	ds       []Declaration

	reconciling *reconciling // nil for the other kinds

	base      *Topology  // nil: nothing below is made yet
	had, next *Topology  // had is base within the limits
	queues    []QueueDef // that are created, or removed
	err       error
}

func (d *Draft) removes() bool { return CommandKind(d.cmd[0]) == CmdRemove }

// NewDraft decodes a command for a machine with that role, and keeps cmd. It panics as Apply does, and returns nil for a removal that no
// machine reads: before AppendRemove left them out, settings could come into the log that nobody checks.
func NewDraft(role Role, cmd []byte) *Draft {
	d, err := decodeDraft(role, cmd, func() {})
	mustDecode(CommandKind(cmd[0]), err)
	return d
}

// decodeDraft is NewDraft with an error in place of the panic, and with the pauses of Prepare.
func decodeDraft(role Role, cmd []byte, pause func()) (*Draft, error) {
	d, r := &Draft{cmd: cmd}, wire.NewReader(cmd)
	kind, _ := CommandKind(r.Byte()), r.Uint64()
	if r.Err() != nil {
		return nil, r.Err()
	}
	if kind == CmdReconcile {
		d.reconciling = decodeReconciling(&r)
	}
	if d.removes() {
		d.only = RemoveOnly(r.Byte())
	} else {
		d.limits = decodeLimits(&r)
	}
	d.session = SessionID(r.Uint64())
	list := r
	d.ds = decodeDeclarationsCounted(&r, every(draftStep, pause))
	if r.Err() != nil && d.removes() && wellFormed(list) {
		return nil, nil
	}
	if !d.removes() && role == RoleMetadata && r.Len() > 0 {
		d.grouping = decodeGrouping(&r)
	}
	return d, r.Done()
}

// IsLong reports whether declaring ds, or removing them, is worth a draft.
func (t *Topology) IsLong(ds []Declaration, removes bool) bool {
	n := 0
	for i := 0; i < len(ds) && n <= prepareStep; i++ {
		n += effort(ds[i])
		if !removes {
			continue
		}
		switch d := ds[i].(type) {
		case route.Exchange:
			n += t.BindingsOf(d.Name) + t.BindingsTo(route.Binding{Destination: d.Name}, prepareStep)
		case Settings:
			n += t.BindingsTo(route.Binding{Queue: d.Name}, prepareStep) + len(t.QueuesOf(d.Name))
		}
	}
	return n > prepareStep
}

// PruningIsLong is IsLong for looking at all bindings.
func (t *Topology) PruningIsLong() bool {
	_, bindings, bytes := t.Size()
	return int64(bindings)+bytes>>7 > prepareStep
}

// draftStep is how many units of work Prepare does between two pauses. A unit is a plain declaration or binding.
const draftStep = 256

// effort returns how many units of work d counts for.
func effort(d Declaration) int {
	switch d := d.(type) {
	case Settings:
		return 1 + min(max(d.Shards, 0), MaxQueues)
	case route.Binding:
		return 1 + len(d.Headers)/4 + route.HeaderValueBytes(d.Headers)>>12
	}
	return 1
}

// spend calls each for every unit of work of d.
func spend(d Declaration, each func()) {
	for range effort(d) {
		each()
	}
}

// Prepare makes the topology for d. Other methods of m may be called during pause, except Prepare. It returns false if they have changed
// the topology, so that the work was in vain. With a nil d it drops a draft whose command has not come.
func (m *Machine) Prepare(d *Draft, pause func()) bool {
	m.draft = nil
	if d == nil {
		return true
	}
	d.makeFrom(m.Topology, every(draftStep, pause))
	m.draft = d
	return d.base == m.Topology
}

// every returns a function that calls f each nth time.
func every(nth int, f func()) func() {
	n := 0
	return func() {
		n++
		if n%nth == 0 {
			f()
		}
	}
}

// Undrafted returns how many units of work on the topology commands have done themselves.
func (m *Machine) Undrafted() int { return m.undrafted }

// draftOf is NewDraft, unless cmd was prepared.
func (m *Machine) draftOf(cmd []byte) *Draft {
	d := m.draft
	if d == nil || !SameButForTime(d.cmd, cmd) {
		return NewDraft(m.Role, cmd)
	}
	m.draft = nil
	return d
}

// complete makes sure that d is made from the present topology.
func (m *Machine) complete(d *Draft) {
	if d.base != m.Topology {
		d.makeFrom(m.Topology, func() { m.undrafted++ })
	}
}

// makeFrom calls each for every unit of its work.
func (d *Draft) makeFrom(base *Topology, each func()) {
	d.base = base
	d.had = base
	d.next = nil
	d.err = checkEach(d.ds, each, func(one []Declaration) error { return base.AnyLockedFor(d.session, one) })
	if d.err != nil {
		return
	}
	if d.removes() {
		d.next, d.queues, d.err = base.removeCounted(d.ds, each)
		return
	}
	d.had = base.within(d.limits)
	if d.reconciling != nil {
		d.next, d.queues, d.err = d.reconciling.apply(d.had, d.ds, each)
		return
	}
	d.next, d.queues, d.err = d.had.declareCounted(d.ds, each)
}

func checkEach(ds []Declaration, each func(), check func([]Declaration) error) error {
	for one := range slices.Chunk(ds, 1) {
		spend(one[0], each)
		if err := check(one); err != nil {
			return err
		}
	}
	return nil
}
