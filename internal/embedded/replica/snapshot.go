package replica

import (
	"io"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Snapshot implements logapi.Machine.
func (r *Replica) Snapshot() (io.WriterTo, error) {
	r.State.Lock()
	defer r.State.Unlock()
	return r.State.MachineLocked().View(), nil
}

// Redactor implements direct.Replica.
func (r *Replica) Redactor() storage.Redactor {
	if r.env.Erasures.Last() == 0 {
		return nil
	}
	var finish func() *machine.Redactor
	r.State.Look(func(m *machine.Machine) { finish = machine.RedactorOf(m.Order) })
	return finish()
}

// Restore implements logapi.Machine. The snapshot may skip any number of commands, so every part that follows the machine checks its state
// again.
func (r *Replica) Restore(bodies logapi.Bodies, from io.Reader) error {
	input, err := wire.ReaderOf(from)
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	m, err := machine.ReadMachine(input, func(ref logapi.Ref) { bodies.Keep(ref, 1) })
	if err != nil {
		return errtext.Errorf("restore: %w", err)
	}
	r.State.Lock()
	defer r.State.Unlock()
	if m.Role != r.State.MachineLocked().Role {
		return errtext.Errorf("restore: shard %d: the data was written with another placement of queues", r.Log.Number())
	}
	r.replaceMachineLocked(m)
	r.State.CopyClockLocked()
	r.memory.releaseLocked()
	r.memory.measureLocked(m)
	r.env.Erasures.Follow(m.LastErasure())
	r.Queues.reportEndingLocked()
	if m.Role.Declares() {
		r.env.On.TopologyChanged(m.Topology)
	}
	r.Leader.appliedLocked(nil)
	if !r.State.IsProxy() {
		r.Consumers.ResyncLocked()
		r.Backpressure.admitAllLocked()
	}
	r.Jobs.checkWatchesLocked(true)
	m.InferMonitoring()
	r.problems.appliedLocked()
	r.State.CheckConditionsLocked()
	return nil
}

// replaceMachineLocked replaces the machine with m, and drops what the parts have derived from the old one.
func (r *Replica) replaceMachineLocked(m *machine.Machine) {
	r.Stats.collectAllLocked()
	m.ForgetActivity()
	r.Drafts.dropLocked()
	r.Backups.interruptLocked()
	r.State.ReplaceLocked(m)
}
