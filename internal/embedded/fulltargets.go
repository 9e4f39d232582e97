package embedded

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// fullTargetLog logs the full queues for which dead letters, or the due messages of delay queues, wait. The forwarder's goroutine owns
// this type.
type fullTargetLog struct {
	broker      *Broker
	warned      []model.QueueID // the targets that were logged since warnedSince
	warnedSince model.Instant
}

// warn logs a full target, at most once in flushEvery. It may refuse dead letters many times a second.
func (t *fullTargetLog) warn(source *model.QueueDef, target model.QueueID) {
	broker := t.broker
	if now := broker.Now(); now-t.warnedSince > model.Instant(flushEvery) {
		t.warnedSince = now
		t.warned = nil
	}
	if slices.Contains(t.warned, target) {
		return
	}
	t.warned = append(t.warned, target)
	name := broker.Routes.Load().NameOf(target)
	if source.IsDelayQueue() {
		broker.Log.Warn("delayed messages are due, and wait for room in a full queue",
			"exchange", source.DeadLetter.Exchange, "queue", name)
		return
	}
	err := errtext.Errorf("queue %q: %w", name, backend.ErrQueueFull)
	broker.Log.Warn("a dead letter cannot be moved now", "queue", source.Name, "err", err)
}
