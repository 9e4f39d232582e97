package amqp

import (
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// terms are the rules for the deliveries of one consumer, or of basic.get, that follow from RabbitMQ's type and arguments of the queue.
type terms struct {
	timeout    time.Duration // the consumer timeout; 0 if that is the queue's AckDeadline
	showsCount bool          // a redelivery has the header x-delivery-count
	// limited says that basic.recover and closing the channel count towards x-delivery-limit. They do not for a queue from Go, whose jobs
	// may have no retries, and would be dead-lettered by a worker that stops before it has started them.
	limited  bool
	delays   bool // they also wait for the queue's delayed retry; implies limited
	quorum   bool
	topLevel uint8 // the highest priority that the queue tells from others
}

// parsedNote caches the note of the queue of a channel's last basic.get, which needs it for each message.
type parsedNote struct {
	stored string
	amqpnote.Note
}

func (ch *channel) termsOfGet(q *bourse.Queue) terms {
	if ch.note == nil || ch.note.stored != q.Note {
		ch.note = &parsedNote{stored: q.Note, Note: amqpnote.Parse(q.Note)}
	}
	return ch.conn.server.termsOf(q, &ch.note.Note)
}

func (s *Server) termsOf(q *bourse.Queue, note *amqpnote.Note) terms {
	typ := amqpargs.TypeOf(q, note)
	t := terms{showsCount: typ != "classic", delays: typ != "" && amqpargs.IsDelayedRetry(&q.Retry)}
	t.limited = t.delays || typ != "" && q.MaxRetries != bourse.NoLimit
	t.quorum = typ == "quorum"
	t.topLevel = uint8(max(q.Priorities-1, 0))
	if timeout := s.consumerTimeout(note, q.AckDeadline); timeout != q.AckDeadline {
		t.timeout = timeout
	}
	return t
}

// consumerTimeout returns the consumer timeout of a queue. The highest AckDeadline stands for a longer timeout in the note, or for none.
func (s *Server) consumerTimeout(note *amqpnote.Note, ackDeadline time.Duration) time.Duration {
	switch {
	case ackDeadline != bourse.MaxAckDeadline:
	case note.ConsumerTimeout > 0:
		return amqpnote.Timeout(note.ConsumerTimeout)
	case s.opts.ConsumerTimeout > 0:
		return min(s.opts.ConsumerTimeout, amqpnote.MaxTimeout)
	}
	return ackDeadline
}

// consumerTimeout reads x-consumer-timeout, and returns 0 if there is none. RabbitMQ accepts any value, so one that makes no sense is
// treated like an unknown argument.
func (a *arguments) consumerTimeout() time.Duration {
	const name = "x-consumer-timeout"
	v, _ := a.table.Get(name)
	millis, _ := v.Int()
	if millis <= 0 {
		return 0
	}
	a.read = append(a.read, name)
	return amqpnote.Timeout(millis)
}
