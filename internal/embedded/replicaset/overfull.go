package replicaset

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// memoryReports is the optional interface by which the log of the metadata group passes the results of admit.Gate.Overfull between the
// nodes. Its methods do not block.
type memoryReports interface {
	ReportOverfull(queues []model.QueueID)
	// OverfullElsewhere returns what the nodes that are up have reported, in ascending order. changed is closed when that may be outdated.
	OverfullElsewhere() (queues []model.QueueID, changed <-chan struct{})
}

// exchangeOverfull connects the gate of this node to those of the others. It ends with Env.Running, and then wakes the publishers.
func (m *clusterNode) exchangeOverfull() {
	others, ok := m.set.First.Log.Engine().(memoryReports)
	gate := &m.env.Gate
	defer gate.SetOverfullElsewhere(nil)
	for ok && m.env.Running.Err() == nil {
		// A local queue is named only beyond its own share. At the limit of its node, the senders have their own backpressure.
		named := append(slices.DeleteFunc(gate.Overfull(), m.env.Routes.Load().IsLocal), gate.BeyondShare()...)
		slices.Sort(named)
		others.ReportOverfull(named)
		queues, changed := others.OverfullElsewhere()
		gate.SetOverfullElsewhere(queues)
		select {
		case <-changed:
		case <-gate.OverfullChanges():
		case <-m.env.Running.Done():
		}
	}
}
