package app

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// tracer reports who holds the messages of some queues.
type tracer struct {
	app    *app
	queues map[string]history.QueueRules
}

func (t tracer) Traces(queue string) bool {
	_, ok := t.queues[queue]
	return ok
}

func (t tracer) Attaches(queue string, consumer model.ConsumerID, client backend.ClientStats) {
	e := history.Event{Kind: history.Attaches, Queue: queue, Call: consumer.String()}
	if client.PID != 0 {
		e.Name = cmp.Or(client.Name, fmt.Sprint(client.PID))
	}
	t.app.emit(e)
}

func (t tracer) Delivers(d backend.TracedDelivery) {
	e := history.Event{Queue: d.Queue, Name: d.ID, Call: d.Consumer.String(), Group: int(d.Log)}
	if name, _, ok := bytes.Cut(d.Body, []byte("\n")); ok {
		e.Name = string(name)
	}
	e.Count = int(d.Deliveries)
	e.Failures = int(d.Failures)
	t.app.emitAs(history.Delivers, e)
}
