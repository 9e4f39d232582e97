package group

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// The broker finds the methods of this file by their names. By them a node at its memory limit holds up the publishers of the others.

// maxOverfull bounds the queues in a hello.
const maxOverfull = 1000

// ReportOverfull tells the other members to which queues they must not publish.
func (l *Log) ReportOverfull(queues []model.QueueID) {
	l.env.ReportOverfull(queues[:min(len(queues), maxOverfull)])
}

// OverfullElsewhere returns what the members that are up have reported, in ascending order. changed is closed when that may be outdated.
func (l *Log) OverfullElsewhere() (queues []model.QueueID, changed <-chan struct{}) {
	changed = l.env.Peers.Changed()
	for _, node := range l.env.Cluster.Others() {
		if hello := l.env.Peers.View(node).AcceptedHello(); hello != nil {
			queues = append(queues, hello.Overfull...)
		}
	}
	slices.Sort(queues)
	return slices.Compact(queues), changed
}
