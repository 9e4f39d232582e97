package replicaset

import "slices"

// exchangeOverfull connects the gate of this node to those of the others. It ends with Env.Running, and then wakes the publishers.
func (m *clusterNode) exchangeOverfull() {
	others := m.set.First.Log.Group
	gate := &m.env.Gate
	defer gate.SetOverfullElsewhere(nil)
	for m.env.Running.Err() == nil {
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
