package health

import (
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/model"
)

// Overfull holds the value of Hello.Overfull for this node. The zero value is ready.
type Overfull struct {
	queues atomic.Pointer[[]model.QueueID]
}

// Queues returns the value. The caller must not change it.
func (o *Overfull) Queues() []model.QueueID {
	if queues := o.queues.Load(); queues != nil {
		return *queues
	}
	return nil
}

// Set calls announce if the value has changed. Calls must not overlap.
func (o *Overfull) Set(queues []model.QueueID, announce func()) {
	if !slices.Equal(queues, o.Queues()) {
		o.queues.Store(&queues)
		announce()
	}
}
