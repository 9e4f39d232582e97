package embedded

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// keepCountingBodies sets StrictLimits where ds gives the queue of an AMQP client a MaxBytes that evicts. The listener sets that flag by
// itself, so the caller may not know of it, and without it the queue would evict messages whose bodies fit.
func (b *Broker) keepCountingBodies(ds []model.Declaration) {
	for i, d := range ds {
		q, _ := d.(model.Settings)
		if q.MaxBytes == 0 || !q.Evicts() {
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
