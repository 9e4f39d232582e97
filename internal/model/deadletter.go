package model

// DeadLetter says what happens to a dead letter, as bourse.DeadLetter describes it. The zero value sends it to ParkingQueue.
type DeadLetter struct {
	Exchange   string // where dead letters are published; "" with a RoutingKey: the default exchange
	RoutingKey string // default: the message's own
	Discard    bool   // drop them instead

	EmptyKey        bool // their routing key is ""
	DefaultExchange bool // they go to the default exchange without a RoutingKey

	DiscardUnroutable bool // drop those that reach no queue, instead of parking them
}

// HasTarget reports whether dead letters are published: to an exchange, or by the routing key alone to a queue.
func (d *DeadLetter) HasTarget() bool {
	return d.Exchange != "" || d.RoutingKey != "" || d.DefaultExchange
}

// AsDeadLetter returns m with the exchange and the routing keys that it gets as a dead letter of this queue.
func (d *Settings) AsDeadLetter(m Message) Message {
	to := &d.DeadLetter
	m.Exchange = to.Exchange
	if to.RoutingKey != "" || to.EmptyKey {
		m.RoutingKey = to.RoutingKey
		m.MoreKeys = nil
	}
	return m
}

// Overdue is a message that should have left a queue, or arrived in it, by now. Nodes send these to each other.
type Overdue struct {
	Queue QueueID
	Due   Instant
	Kind  OverdueKind
}

// OverdueKind says where an overdue message is. The values are part of the protocol between nodes.
type OverdueKind uint8

const (
	OverdueTimer   OverdueKind = iota // in its queue, with a timer that has not fired and may dead-letter it
	OverdueDying                      // in its queue, as a dead letter
	OverdueInbound                    // on its way to the queue
)
