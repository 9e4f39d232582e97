package topology

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// addDelayQueue gives a Delayed exchange its queue, or takes over the one that an earlier exchange of that name has left.
func (e *editor) addDelayQueue(exchange string) error {
	want := model.DelayQueue(exchange, false)
	have, exists := e.Queue(want.Name)
	switch {
	case !exists:
		return e.createQueue(want)
	case have.DeadLetter != want.DeadLetter: // two long names have the same hash
		return want.Compare(have.Settings)
	}
	e.updateDelayQueue(want)
	return nil
}

// expireDelayQueues lets the queues expire whose exchanges were removed, or are no longer Delayed.
func (e *editor) expireDelayQueues() {
	for _, exchange := range e.routes.Undelayed {
		e.updateDelayQueue(model.DelayQueue(exchange, true))
	}
	e.routes.Undelayed = nil
}

func (e *editor) updateDelayQueue(want model.Settings) {
	if have, exists := e.Queue(want.Name); exists && have.Expires != want.Expires {
		t := e.write()
		t.putUpdated(&model.QueueDef{ID: have.ID, Settings: want}, updated{have.ID, t.Revision(have.ID) + 1, t.Declared(have)})
	}
}

// DelayQueues yields the delay queues in the order of their names.
func (t *Topology) DelayQueues(yield func(*model.QueueDef) bool) {
	btree.AscendGreaterOrEqual(t.queueNames, named[*model.QueueDef]{name: route.DelayQueuePrefix}, func(q named[*model.QueueDef]) bool {
		return q.value.IsDelayQueue() && yield(q.value)
	})
}

// WithoutQueue is Remove for one queue, which may have a reserved name.
func (t *Topology) WithoutQueue(name string) (next *Topology, removed []model.QueueDef) {
	change := t.edit()
	change.removeQueue(name)
	return change.done(), change.removed
}
