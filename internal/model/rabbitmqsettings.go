package model

import (
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
	"github.com/boursemq/bourse/internal/route"
)

// This file has the settings for RabbitMQ's length limits and priorities, and the delay queues of exchanges.

func (d *Settings) validateRabbitMQLimits() *engine.InvalidError {
	const needsStrict = "is set without StrictLimits"
	switch {
	case d.ZeroMessages && !d.StrictLimits:
		return engine.Invalid("Queue.ZeroMessages", needsStrict)
	case d.ZeroBytes && !d.StrictLimits:
		return engine.Invalid("Queue.ZeroBytes", needsStrict)
	case d.DeadLetterRefused && !d.StrictLimits:
		return engine.Invalid("Queue.DeadLetterRefused", needsStrict)
	case d.ZeroMessages && d.MaxMessages != 0:
		return engine.Invalid("Queue.ZeroMessages", "is set together with MaxMessages")
	case d.ZeroBytes && d.MaxBytes != 0:
		return engine.Invalid("Queue.ZeroBytes", "is set together with MaxBytes")
	case d.StrictLimits && d.Overflow == Block:
		return engine.Invalid("Queue.StrictLimits", "is set, but Overflow is Block")
	case d.DeadLetterRefused && d.Overflow != RejectPublish:
		return engine.Invalid("Queue.DeadLetterRefused", "is set, but Overflow is %v, which refuses no message", d.Overflow)
	case d.QuorumPriorities && (d.Priorities != 0 && d.Priorities != QuorumLevels || d.Fairness != Fairness{}):
		return engine.Invalid("Queue.QuorumPriorities", "is set together with Fairness, or with Priorities other than %d", QuorumLevels)
	}
	return nil
}

// HasRabbitMQFlags reports whether d has a field that came with machine.RulesAMQPParity.
func (d *Settings) HasRabbitMQFlags() bool { return d.flagBits() != 0 }

// The marks by which the Note of a queue says that it was declared or imported for AMQP clients. Package amqpnote writes them, and a
// machine cannot parse JSON.
const (
	classicMark  = `{"type":"classic"`
	quorumMark   = `{"type":"quorum"`
	importedMark = `"imported":true`
	strictMark   = `"strictPriorities":true` // comes first, or directly behind quorumMark
)

// OfAMQP reports whether the queue was declared by an AMQP client or a definitions file, or was imported for AMQP clients.
func (d *Settings) OfAMQP() bool {
	return strings.HasPrefix(d.Note, classicMark) || strings.HasPrefix(d.Note, quorumMark) || strings.Contains(d.Note, importedMark)
}

// IsQuorum reports whether OfAMQP is true, and the queue stands for a quorum queue.
func (d *Settings) IsQuorum() bool {
	return strings.HasPrefix(d.Note, quorumMark) || (d.QuorumPriorities || IsStrictQuorum(d.Note)) && strings.Contains(d.Note, importedMark)
}

// IsStrictQuorum reports whether the queue with that Note was created with the priorities of a quorum queue in RabbitMQ 4.3. No such queue
// is created before engine.FeatureSafeDefaults.
func IsStrictQuorum(note string) bool {
	return strings.HasPrefix(note, quorumMark+","+strictMark) || strings.HasPrefix(note, "{"+strictMark)
}

// The priorities of a queue for which IsStrictQuorum is true.
const (
	StrictQuorumLevels    = 32
	StrictDefaultPriority = 4 // of a message that has none
)

// OversizedNote begins the note with which the AMQP listener rejects a message that a client cannot read. No consumer has judged that
// message, so it is parked, whatever Settings.DeadLetter says.
const OversizedNote = "header beyond frame_max: "

// IsOversizedNote reports whether the note of a reject begins with OversizedNote.
func IsOversizedNote(note string) bool { return strings.HasPrefix(note, OversizedNote) }

// The priorities of a queue with Settings.QuorumPriorities.
const (
	QuorumLevels       = 2
	QuorumHighPriority = 5 // the lowest priority of the upper level
)

// CountsBodies reports whether the queue has a limit in bytes that counts only the bodies of messages.
func (d *Settings) CountsBodies() bool { return d.StrictLimits && (d.MaxBytes > 0 || d.ZeroBytes) }

// delayQueueExpires is how long the delay queue of a deleted exchange stays after its last message.
const delayQueueExpires = time.Minute

// DelayQueue returns the settings of the queue in which a Delayed exchange holds its messages. The queue has no consumers, so a message
// expires as soon as it is due, and goes back to the exchange. The queue outlives the exchange, which a client may be about to declare
// again. With exchangeGone it expires when it is empty.
func DelayQueue(exchange string, exchangeGone bool) Settings {
	d := Settings{Name: route.DelayQueueName(exchange), TTL: NoWait, MaxRetries: NoLimit, DeadLetter: DeadLetter{Exchange: exchange}}
	if exchangeGone {
		d.Expires = delayQueueExpires
	}
	return d.WithDefaults()
}

// IsDelayQueue reports whether d comes from DelayQueue.
func (d *Settings) IsDelayQueue() bool { return route.IsDelayQueue(d.Name) }

// HasPriority reports whether the publisher has set a priority. Only AMQP can tell 0 from none.
func (m *Envelope) HasPriority() bool { return m.Priority != 0 || amqpprop.HasPriority(m.properties) }

// Content returns what exchanges may read of m. deaths is its history, if it is a dead letter.
func (m *Message) Content(deaths []Death) route.Content {
	c := route.Content{
		Properties: m.Properties, ID: m.ID, GroupID: m.GroupID, Seconds: m.Timestamp.Unix(), HasTimestamp: !m.Timestamp.IsZero(),
	}
	if len(deaths) > 0 {
		c.Deaths = summaryOf(deaths)
	}
	return c
}

// summaryOf returns the first and the last death of a history. The entries that say why a message was parked are no deaths to AMQP clients.
func summaryOf(history []Death) []route.Death {
	var first, last *Death
	for i := range history {
		d := &history[i]
		if d.Reason == ReasonCycle || d.Reason == ReasonUnroutable || d.Reason == ReasonOrphan {
			continue
		}
		if last == nil {
			last = d
		}
		if first == nil || !d.First.After(first.First) {
			first = d
		}
	}
	if last == nil {
		return nil
	}
	return []route.Death{
		{Queue: first.Queue, Reason: first.Reason, Exchange: first.Exchange},
		{Queue: last.Queue, Reason: last.Reason, Exchange: last.Exchange},
	}
}
