package machine

import (
	"errors"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// This file makes the topology match a list of declarations, in one command. The metadata group itself compares them with what exists. So
// what the proposer knew does not matter, and of several equal commands only the first changes anything.

// Pruning says which schedules and bindings a CmdReconcile removes if it does not declare them.
type Pruning struct {
	On     bool
	Prefix string // of the name of a schedule, and of the target of a binding
}

// DifferenceKind has the values of bourse.ChangeKind.
type DifferenceKind uint8

const (
	Created DifferenceKind = 1 + iota
	Updated
	Removed
)

// Difference is one change of a CmdReconcile.
type Difference struct {
	Kind DifferenceKind
	Declaration
	Fields []engine.FieldDiff // of an update
}

// Reconcile is what a CmdReconcile has beyond a CmdDeclare.
type Reconcile struct {
	Pruning Pruning
	Version Version
	InSteps bool // updated queues evict in steps
}

// The bits of the first byte of a CmdReconcile.
const (
	reconcilePrunes    = 1
	reconcileVersioned = 2
)

// AppendTo appends a command that makes the topology match ds: a byte of flags, the prefix of the pruning, the version if there is one,
// InSteps, and then the same as in AppendDeclare. DecodeReconciled reads its answer.
func (c Reconcile) AppendTo(dst []byte, at Instant, session SessionID, limits TopologyLimits, ds []Declaration) []byte {
	flags := reconcilePrunes*bit(c.Pruning.On) | reconcileVersioned*bit(c.Version.Number != 0)
	dst = wire.AppendString(append(AppendHeader(dst, CmdReconcile, at), byte(flags)), c.Pruning.Prefix)
	if c.Version.Number != 0 {
		dst = c.Version.appendTo(dst)
	}
	return appendDeclared(wire.AppendBool(dst, c.InSteps), session, limits, ds)
}

// Reconciled is the result of a CmdReconcile.
type Reconciled struct {
	Differences []Difference
	Newer       uint64 // the higher version because of which nothing was changed; 0: the command applied
}

// reconciling is what a Draft of a CmdReconcile has beyond that of a CmdDeclare.
type reconciling struct {
	Reconcile
	rehearsal bool // it needs no answer

	Reconciled
	answer   []byte        // Reconciled, encoded
	changed  []QueueDef    // the updated queues, as they are afterwards
	replaced []Declaration // the updated exchanges, as they were before
}

func decodeReconciling(r *wire.Reader) *reconciling {
	flags := r.Byte()
	if flags > reconcilePrunes|reconcileVersioned {
		r.Fail()
	}
	c := Reconcile{Pruning: Pruning{On: flags&reconcilePrunes != 0, Prefix: r.String()}}
	if flags&reconcileVersioned != 0 {
		c.Version = decodeVersion(r)
	}
	c.InSteps = r.Bool()
	return &reconciling{Reconcile: c}
}

// apply is Topology.declareCounted, but it first prunes, and updates what differs. Pruning comes first since it makes room under limits.
func (c *reconciling) apply(had *Topology, ds []Declaration, each func()) (next *Topology, created []QueueDef, err error) {
	c.Reconciled = Reconciled{}
	c.answer = nil
	c.changed = nil
	c.replaced = nil
	if err := checkEach(ds, each, ValidateDeclarations); err != nil {
		return had, nil, err
	}
	c.Newer = had.newerThan(c.Version)
	if c.Newer != 0 {
		c.answer = wire.AppendUvarint(appendDifferences(nil, nil, each), c.Newer)
		return had, nil, nil
	}
	gone := had.undeclared(c.Pruning, ds, each)
	next, _, err = had.removeCounted(gone, each)
	if err != nil {
		return had, nil, err
	}
	_, _, pruned := next.Size()
	missing := make([]Declaration, 0, len(ds)) // long slices get their room at once, since growing copies all in one piece
	c.Differences = make([]Difference, 0, len(ds)+len(gone))
	for _, d := range ds {
		spend(d, each)
		var differs *engine.PreconditionError
		switch err := next.Missing([]Declaration{d}); {
		case errors.As(err, &differs):
			next, err = c.update(next, d)
			if err != nil {
				return had, nil, err
			}
			c.Differences = append(c.Differences, Difference{Updated, d, differs.Fields})
		case err != nil: // declare refuses it if there is more to it
			missing = append(missing, d)
			c.Differences = append(c.Differences, Difference{Kind: Created, Declaration: d})
		}
	}
	next, created, err = next.declareCounted(missing, each)
	if err != nil {
		return had, nil, err
	}
	next, err = next.withVersion(c.Version)
	if err != nil {
		return had, nil, err
	}
	_, _, before := had.Size()
	_, _, bytes := next.Size()
	if bytes > max(before, route.MaxBindingBytes) {
		return had, nil, route.TooMany("the declarations", route.MaxBindingBytes, "bytes for all bindings")
	}
	for _, d := range gone {
		each()
		c.Differences = append(c.Differences, Difference{Kind: Removed, Declaration: d})
	}
	if !c.rehearsal {
		c.answer = appendDifferences(make([]byte, 0, int(before+bytes-2*pruned)+64*len(c.Differences)), c.Differences, each)
	}
	return next, created, nil
}

// update returns t with d in place of the declaration of that name.
func (c *reconciling) update(t *Topology, d Declaration) (*Topology, error) {
	switch d := d.(type) {
	case route.Exchange:
		change := t.edit()
		before, err := change.routes.UpdateExchange(d)
		c.replaced = append(c.replaced, before)
		return change.done(), err
	case Settings:
		next, _, err := t.update(d)
		c.changed = append(c.changed, next.QueuesOf(d.Name)...)
		return next, err
	case Schedule:
		return t.updateSchedule(d)
	}
	return t, notDeclaration(d) // a binding is there or not
}

// undeclared returns the bindings and schedules that p removes. A queue that goes by itself belongs to the running program that declared
// it, and so do the bindings to it.
func (t *Topology) undeclared(p Pruning, ds []Declaration, each func()) (gone []Declaration) {
	if !p.On {
		return nil
	}
	bindings, queues, schedules := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, d := range ds {
		spend(d, each)
		switch d := d.(type) {
		case route.Binding:
			kind, _ := t.Kind(d.Exchange)
			bindings[string(d.Identity(nil, kind))] = true
		case Settings:
			queues[d.Name] = true
		case Schedule:
			schedules[d.Name] = true
		}
	}
	for d := range t.Bindings {
		spend(d, each)
		q, _ := t.Queue(d.Queue)
		kind, _ := t.Kind(d.Exchange)
		foreign := (q.Transient || q.DeleteOnCancel || q.Expires != 0) && !queues[d.Queue]
		if !foreign && strings.HasPrefix(d.Queue+d.Destination, p.Prefix) && !bindings[string(d.Identity(nil, kind))] {
			gone = append(gone, d)
		}
	}
	for s := range t.Schedules {
		if strings.HasPrefix(s.Name, p.Prefix) && !schedules[s.Name] {
			gone = append(gone, s.Schedule)
		}
	}
	return gone
}

// Rehearse returns what the CmdReconcile of d would do now, and the queues that it would update. It changes nothing. pause is that of
// Prepare. d is of no other use afterwards.
func (m *Machine) Rehearse(d *Draft, pause func()) (Reconciled, []QueueDef, error) {
	d.reconciling.rehearsal = true
	d.makeFrom(m.Topology, every(draftStep, pause))
	if d.err != nil {
		return Reconciled{}, nil, d.err
	}
	return d.reconciling.Reconciled, d.reconciling.changed, nil
}

// reconcile carries out a CmdReconcile.
func (m *Machine) reconcile(d *Draft, out []Effect) (engine.Answer, []Effect) {
	answer, out := m.declare(d, out)
	if answer.Code == AnswerError {
		return answer, out
	}
	c := d.reconciling
	answer.Data = c.answer
	return answer, m.updateHere(c.changed, c.InSteps, out)
}

// rerouting returns the declarations that decide whether the command of d waits for all nodes, see Machine.reroute.
func (d *Draft) rerouting() []Declaration {
	if d.reconciling == nil {
		return d.ds
	}
	return slices.Concat(d.ds, d.reconciling.replaced)
}

// appendDifferences appends the declarations as AppendDeclarations does, and then kind and fields of each. It calls each for
// every unit of its work.
func appendDifferences(dst []byte, all []Difference, each func()) []byte {
	ds := make([]Declaration, len(all))
	for i := range all {
		ds[i] = all[i].Declaration
	}
	dst = appendDeclarationsCounted(dst, ds, func(d Declaration) { spend(d, each) })
	for _, c := range all {
		dst = appendFieldDiffs(append(dst, byte(c.Kind)), c.Fields)
	}
	return dst
}

// DecodeReconciled reads the data of the answer to a CmdReconcile that was not refused.
func DecodeReconciled(b []byte) (c Reconciled, err error) {
	r := wire.NewReader(b)
	for _, d := range decodeDeclarations(&r) {
		c.Differences = append(c.Differences, Difference{DifferenceKind(r.Byte()), d, decodeFieldDiffs(&r)})
	}
	if r.Len() > 0 {
		c.Newer = r.Uvarint()
	}
	return c, r.Done()
}
