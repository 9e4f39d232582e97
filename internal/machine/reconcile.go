package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// This file makes the topology match a list of declarations in one command. The metadata group itself compares them with what exists. So it
// does not matter what the proposer knew, and of several equal commands only the first changes anything.

// Reconcile is what a CmdReconcile has in addition to a CmdDeclare.
type Reconcile struct {
	Pruning model.Pruning
	Version model.Version
	InSteps bool // updated queues evict in steps
}

// The bits of the first byte of a CmdReconcile.
const (
	reconcilePrunes    = 1
	reconcileVersioned = 2
)

// AppendTo appends a command that makes the topology match ds: a byte of flags, the prefix of the pruning, the version if there is one,
// InSteps, and then the same as in AppendDeclare. DecodeReconciled reads its answer.
func (c Reconcile) AppendTo(dst []byte, at model.Instant, session model.SessionID, limits topology.Limits, ds []model.Declaration) []byte {
	flags := reconcilePrunes*bit(c.Pruning.On) | reconcileVersioned*bit(c.Version.Number != 0)
	dst = wire.AppendString(append(model.AppendHeader(dst, model.CmdReconcile, at), byte(flags)), c.Pruning.Prefix)
	if c.Version.Number != 0 {
		dst = c.Version.AppendTo(dst)
	}
	return appendDeclared(wire.AppendBool(dst, c.InSteps), session, limits, ds)
}

func decodeReconciling(r *wire.Reader) *reconciling {
	flags := r.Byte()
	if flags > reconcilePrunes|reconcileVersioned {
		r.Fail()
	}
	c := Reconcile{Pruning: model.Pruning{On: flags&reconcilePrunes != 0, Prefix: r.String()}}
	if flags&reconcileVersioned != 0 {
		c.Version = model.DecodeVersion(r)
	}
	c.InSteps = r.Bool()
	return &reconciling{Reconciliation: topology.Reconciliation{Pruning: c.Pruning, Version: c.Version}, inSteps: c.InSteps}
}

// reconciling is what a Draft of a CmdReconcile has in addition to that of a CmdDeclare.
type reconciling struct {
	topology.Reconciliation
	inSteps bool // updated queues evict in steps
}

// DryRun returns what the CmdReconcile of d would do now, and the queues that it would update. It changes nothing. pause is as for Prepare.
// d must not be used afterwards.
func (m *Machine) DryRun(d *Draft, pause func()) (model.Reconciled, []model.QueueDef, error) {
	d.reconciling.DryRun = true
	d.makeFrom(m.Topology, m.rules, every(draftStep, pause))
	if d.err != nil {
		return model.Reconciled{}, nil, d.err
	}
	return d.reconciling.Reconciled, d.reconciling.Updated, nil
}

// reconcile carries out a CmdReconcile.
func (m *Machine) reconcile(d *Draft, out []Effect) (engine.Answer, []Effect) {
	answer, out := m.declare(d, out)
	if answer.Code == AnswerError {
		return answer, out
	}
	c := d.reconciling
	answer.Data = c.Answer
	return answer, m.updateHere(c.Updated, c.inSteps, out)
}

// rerouting returns the declarations that decide whether the command of d waits for all nodes, see Machine.reroute.
func (d *Draft) rerouting() []model.Declaration {
	if d.reconciling == nil {
		return d.ds
	}
	return slices.Concat(d.ds, d.reconciling.Replaced)
}
