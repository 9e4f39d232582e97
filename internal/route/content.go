package route

import (
	"maps"
	"strconv"

	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// Content is what some exchanges read of a message besides its keys and headers.
type Content struct {
	Properties   []byte // Message.Properties
	ID, GroupID  string
	Seconds      int64 // of Message.Timestamp, if HasTimestamp
	HasTimestamp bool
	Released     bool    // a Delayed exchange has held the message already
	Deaths       []Death // of a dead letter: its first death and its last one
}

// Death has the values of the headers x-first-death-* or x-last-death-*.
type Death struct{ Queue, Reason, Exchange string }

// GroupHeader stands for Message.GroupID among the headers of an AMQP message, and in Exchange.HashHeader.
const GroupHeader = "bourse.group"

// The values of Exchange.HashProperty.
const (
	HashMessageID     = "message_id"
	HashCorrelationID = "correlation_id"
	HashTimestamp     = "timestamp"
)

// allHeaders returns headers together with those that only AMQP clients see: the ones that Message.Headers cannot hold, and the summary of
// the deaths. It returns headers itself if there are no others.
func (c *Content) allHeaders(headers map[string]any) map[string]any {
	all, shared := headers, true
	set := func(name string, value any) {
		if shared {
			all = make(map[string]any, len(headers)+1)
			maps.Copy(all, headers)
			shared = false
		}
		all[name] = value
	}
	amqpprop.Uncopied(c.Properties, func(name []byte, value any) {
		if _, known := all[string(name)]; !known {
			set(string(name), value)
		}
	})
	for i, d := range c.Deaths {
		prefix := [...]string{"x-first-death-", "x-last-death-"}[i]
		set(prefix+"queue", d.Queue)
		set(prefix+"reason", d.Reason)
		set(prefix+"exchange", d.Exchange)
	}
	return all
}

// readHeaders completes w.headers. Only the exchanges that look at headers call it, so other messages do not pay for it.
func (w *walk) readHeaders() {
	if !w.headersRead {
		w.headers = w.content.allHeaders(w.headers)
		w.headersRead = true
	}
}

// hashKey returns the text that the ConsistentHash exchange ex hashes. A missing value is the empty text, so all such messages go to one
// target, as in RabbitMQ.
func (w *walk) hashKey(ex *exchange, routingKey string) string {
	c := &w.content
	switch {
	case ex.HashHeader == GroupHeader && c.GroupID != "":
		return c.GroupID
	case ex.HashHeader != "":
		w.readHeaders()
		return hashText(w.headers[ex.HashHeader])
	case ex.HashProperty == HashCorrelationID:
		id, _ := amqpprop.Get(c.Properties, amqpprop.CorrelationID)
		return string(id)
	case ex.HashProperty == HashMessageID:
		// A dead letter has the ID that the broker generated, which a client's message does not show as its message-id.
		if id, _ := amqpprop.Get(c.Properties, amqpprop.MessageID); amqpprop.FromClient(c.Properties) && !amqpprop.IsName(id) {
			return string(id)
		}
		return c.ID
	case ex.HashProperty == HashTimestamp && c.HasTimestamp:
		return strconv.FormatInt(c.Seconds, 10)
	case ex.HashProperty == HashTimestamp: // Message.Timestamp cannot hold the milliseconds that some clients send.
		if seconds, found := amqpprop.Get(c.Properties, amqpprop.Timestamp); found {
			return strconv.FormatUint(amqpprop.Number(seconds), 10)
		}
		return ""
	}
	return routingKey
}

// hashText returns the text that is hashed for the value of a header. It is a format, like the hash. An integer is hashed as its digits, so
// publishers in different languages need not agree on the type of an ID.
func hashText(value any) string {
	switch v, _ := plainForm(value); v.tag {
	case tagNil:
		return ""
	case tagString:
		return v.text
	case tagBytes:
		return string(v.raw)
	case tagInt, tagTime:
		return strconv.FormatInt(int64(v.bits), 10)
	case tagUint, tagFloat:
		return strconv.FormatUint(v.bits, 10)
	default:
		return strconv.FormatBool(v.tag == tagTrue)
	}
}

// matchesEachKey reports whether ex looks at the further keys of the message. RabbitMQ hashes a message to one target, however many keys it
// has.
func (w *walk) matchesEachKey(ex *exchange) bool {
	if ex.Kind == ConsistentHash {
		return ex.HashHeader == "" && ex.HashProperty == "" && !amqpprop.FromClient(w.content.Properties)
	}
	return ex.Kind != Fanout && ex.Kind != HeadersMatch
}
