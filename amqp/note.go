package amqp

import (
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// compareSettings returns an error for the first argument in want that differs from the current setting in have. As with RabbitMQ's
// policies, changing a setting in Go must not lock out clients. So the arguments that created the queue or exchange always match, and a
// client may omit any argument if no client has created it.
func compareSettings(r resource, n amqpnote.Note, want, have []amqpargs.Value) error {
	if digest := amqpargs.Digest(want); digest == n.Digest || digest == n.ImportedDigest {
		return nil
	}
	for i, s := range want {
		if s != have[i] && (n.Digest != "" || s.Value != amqpargs.Absent{}) && !slices.Contains(n.Policy, s.Name) {
			return r.inequivalent(s.Name, s.Value, have[i].Value)
		}
	}
	return nil
}

// typeOf returns the type of an exchange as clients name it.
func typeOf(x bourse.Exchange) string {
	if x.Delayed || amqpnote.Parse(x.Note).Type == amqpnote.Delayed {
		return amqpnote.Delayed
	}
	return typeName(x.Kind)
}

// queueType returns RabbitMQ's type of a queue, or "" for a queue from Go.
func queueType(q bourse.Queue) string {
	note := amqpnote.Parse(q.Note)
	return amqpargs.TypeOf(&q, &note)
}
