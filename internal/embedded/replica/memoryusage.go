package replica

import (
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// memoryAccount reports the memory of a replica to the broker's memory limit. The replica lock guards it.
type memoryAccount struct {
	env      *Env
	inMemory bool       // the log is in memory, so it has no checkpoints
	shares   shareWatch // used only if inMemory

	reported model.MemoryUsage // the sum of all changes so far
	bodies   int64             // the part of reported that the engine needs for its references to bodies
	held     int64             // what was reported for the log of a broker in memory

	classes map[model.QueueID]model.BacklogClass // as reported, without the short backlogs
}

// measureLocked reports what has changed in m.
func (a *memoryAccount) measureLocked(m *machine.Machine) {
	if a.inMemory {
		m.HoldBodies()
		for _, q := range m.ChangedQueues() {
			a.shares.weighLocked(q)
		}
	}
	a.addLocked(m.MemoryChange())
	m.BacklogChanges(a.classifyLocked)
}

func (a *memoryAccount) classifyLocked(id model.QueueID, class model.BacklogClass) {
	a.env.Gate.Reclassify(id, a.classes[id], class)
	if class == model.BacklogShort {
		delete(a.classes, id)
		a.shares.forgetLocked(id)
		return
	}
	if a.classes == nil {
		a.classes = map[model.QueueID]model.BacklogClass{}
	}
	a.classes[id] = class
}

// addLocked reports a change.
func (a *memoryAccount) addLocked(change model.MemoryUsage) {
	if change != (model.MemoryUsage{}) {
		a.reported = a.reported.Plus(change)
		a.env.Gate.AddUsage(change)
		a.env.History.Add(&change)
	}
	if lasting := change.Outcomes + change.Done + change.History; lasting != 0 && !a.inMemory {
		a.env.Mode.ExpectCheckpointGrowth(lasting)
	}
	if change.Outcomes == 0 {
		return
	}
	if limit, first := a.env.Gate.OutcomesExceed(); first {
		a.env.Log.Warn("the outcomes of jobs and generated ids take more than half of the memory limit, and the rest comes on top of it",
			"limit", limit, "cure", "a lower StatusMemory.MaxBytes or Dedup.MaxIDs, or a higher Options.MemoryLimit")
	}
}

// countBodiesLocked reports the change in the memory of bodies, if the engine measures that.
func (a *memoryAccount) countBodiesLocked(bodies logapi.Bodies) {
	if w := direct.WeighedOf(bodies); w != nil {
		before := a.bodies
		a.bodies = w.Memory()
		a.addLocked(model.MemoryUsage{Messages: a.bodies - before})
	}
}

// countLogLocked reports the change in the log of a broker in memory. The history of jobs is left out, since it makes room for publishes.
func (a *memoryAccount) countLogLocked(m *machine.Machine, log *localengine.Log) {
	m.HoldBodies()
	a.holdLocked(max(log.HeldBytes()-a.reported.HistoryBytes, 0))
}

func (a *memoryAccount) holdLocked(bytes int64) {
	a.env.Gate.AddTransient(bytes - a.held)
	a.held = bytes
}

// releaseLocked subtracts all the usage that was reported, because the machine is closed or replaced.
func (a *memoryAccount) releaseLocked() {
	a.bodies = 0
	a.holdLocked(0)
	a.shares.forgetAllLocked()
	a.addLocked(model.MemoryUsage{}.Minus(a.reported))
	for id := range a.classes {
		a.classifyLocked(id, model.BacklogShort)
	}
}

// countCommands tells the keeper of the histories that the log has grown.
func (a *memoryAccount) countCommands(entries []logapi.Entry) {
	bytes := 0
	for i := range entries {
		bytes += len(entries[i].Cmd)
	}
	a.env.History.Grow(int64(bytes))
}
