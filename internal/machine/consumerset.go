package machine

import "github.com/boursemq/bourse/internal/model"

// Consumers yields the subscribed consumers in the order in which they attached.
func (q *Queue) Consumers(yield func(model.ConsumerStats) bool) {
	q.consumers.Stats(yield)
}

// Subscribers is like Consumers, but includes the cancelled ones, which may still have unacked messages.
func (q *Queue) Subscribers(yield func(model.ConsumerID) bool) {
	for _, c := range q.consumers.All() {
		if !c.Pulls() && !yield(c.ID()) {
			return
		}
	}
}

// orderConsumers must follow each change of the rules or of the number of AMQP consumers.
func (q *Queue) orderConsumers() { q.consumers.Order(q.rules.servesAMQPInTurn()) }
