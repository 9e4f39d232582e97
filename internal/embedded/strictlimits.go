package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// keepCountingBodies sets StrictLimits where ds gives the queue of an AMQP client a MaxBytes that evicts. The listener sets that flag by
// itself, so the caller may not know of it, and without it the queue would evict messages whose bodies fit.
func (b *Broker) keepCountingBodies(ds []model.Declaration) {
	for i, d := range ds {
		q, _ := d.(model.Settings)
		if q.MaxBytes == 0 || !q.Evicts() || b.Replicas.First.State.Rules() < machine.RulesAMQPParity {
			continue
		}
		have, _ := b.Routes.Load().Named(q.Name)
		note := amqpnote.Parse(have.Note)
		if (have.StrictLimits || have.MaxBytes == 0) && (note.Type != "" || note.Imported) {
			q.StrictLimits = true
			ds[i] = q
		}
	}
}

// checkByteLimits refuses an update under which a cluster with a member of an earlier release would evict messages whose bodies fit. All
// replicas must then behave like that member, which counts the headers of the messages from before a strict MaxBytes.
func (b *Broker) checkByteLimits(ctx context.Context, updated []model.QueueDef) error {
	for i := range updated {
		want := &updated[i]
		if !want.CountsBodies() || !want.Evicts() || b.Replicas.First.State.Rules() >= machine.RulesTaggedState {
			continue
		}
		have, _ := b.Routes.Load().QueueByID(want.ID)
		if have.CountsBodies() && have.Evicts() && have.MaxBytes <= want.MaxBytes {
			continue
		}
		stats, err := b.CurrentStats(ctx, want.Name)
		if err != nil {
			return err
		}
		if stats.Bytes > want.MaxBytes {
			return b.Mode.Need(ctx, engine.FeatureTaggedState, "Queue.MaxBytes")
		}
	}
	return nil
}
