package model

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Message is a message to encode or to show, as bourse.Message describes it. Mandatory, Delay and Transient are instructions for the
// broker, and are not stored.
//
// To copy or measure a message, use the methods in this file, whose tests know every field. CONTRIBUTING.md says how to add a field.
type Message struct {
	Exchange   string         // to publish to; "" is the default exchange
	RoutingKey string         // at most MaxNameBytes
	Mandatory  bool           // it is an error if no queue gets it
	ID         string         // "": the broker generates one
	Priority   uint8          // see Settings.Priorities
	Transient  bool           // it need not be written to disk
	GroupID    string         // messages with the same GroupID are processed in order
	TTL        time.Duration  // how long it may wait in a queue; 0: forever; or NoWait
	Timeout    time.Duration  // how long a handler may run; stored in TimeoutHeader
	MaxRetries int            // 0: that of the queue, see RetryPolicy
	Retry      *Backoff       // nil: that of the queue
	Delay      time.Duration  // it becomes ready after this time
	DeliverAt  time.Time      // it becomes ready at this time of day
	Headers    map[string]any // values: string, bool, integers, floats, time.Time, []byte
	Timestamp  time.Time      // the publisher's; carried, not interpreted
	Body       []byte
	Properties []byte   // AMQP's properties; routing reads some, see package amqpprop
	MoreKeys   []string // further routing keys
}

// CloneContent replaces by copies all that another holder of m could modify.
func (m *Message) CloneContent() {
	m.Retry = m.Retry.Clone()
	if m.Headers != nil {
		m.Headers = route.CloneHeaders(m.Headers)
	}
	m.Body = bytes.Clone(m.Body)
	m.Properties = bytes.Clone(m.Properties)
	m.MoreKeys = slices.Clone(m.MoreKeys)
}

// ShareContent sets the fields that CloneContent copies to those of another message.
func (m *Message) ShareContent(from *Message) {
	m.Retry = from.Retry
	m.Headers = from.Headers
	m.Body = from.Body
	m.Properties = from.Properties
	m.MoreKeys = from.MoreKeys
}

// DropContent clears the fields that CloneContent copies, so that the publisher may reuse their memory.
func (m *Message) DropContent() {
	m.Retry = nil
	m.Headers = nil
	m.Body = nil
	m.Properties = nil
	m.MoreKeys = nil
}

// Detach copies the fields that Envelope.Message leaves in the memory of the command, except for the body. Otherwise an unacked delivery
// would keep a large body alive through its ID.
func (m *Message) Detach() {
	m.Exchange = strings.Clone(m.Exchange)
	m.RoutingKey = strings.Clone(m.RoutingKey)
	m.ID = strings.Clone(m.ID)
	m.GroupID = strings.Clone(m.GroupID)
	m.Properties = slices.Clip(slices.Clone(m.Properties))
}

// Size returns about how many bytes m takes when it is encoded, apart from the fields of a fixed size. It bounds the memory of pages and
// batches. It is no part of a format: a queue counts the size of the command instead.
func (m *Message) Size() int {
	n := m.SizeWithoutHeaders() + route.HeadersSize(m.Headers)
	if m.Timeout != 0 {
		n += len(TimeoutHeader) + 1 + maxVarintBytes
	}
	return n
}

// maxVarintBytes is the longest encoding of a number.
const maxVarintBytes = 10

// SizeWithoutHeaders is Size for a caller that has encoded the headers, and so knows their size.
func (m *Message) SizeWithoutHeaders() int {
	n := len(m.Exchange) + len(m.RoutingKey) + len(m.ID) + len(m.GroupID) + len(m.Body) + len(m.Properties)
	for _, key := range m.MoreKeys {
		n += 2 + len(key) // with its length
	}
	if m.Retry != nil {
		n += maxVarintBytes * len(m.Retry.Pauses)
	}
	return n
}

// Timed reports whether m waits for a time of day. It does not if it has a Delay, because DeliverAt is then computed from the Delay.
func (m *Message) Timed() bool { return !m.DeliverAt.IsZero() && m.Delay == 0 }

// KindHeader is bourse.KindHeader.
const KindHeader = "bourse.kind"

// Kind returns the KindHeader of m as text, or "" if it has none.
func (m *Message) Kind() string {
	switch v := m.Headers[KindHeader].(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte: // as bridges from other brokers write it
		return string(v)
	default:
		return fmt.Sprint(v)
	}
}

// NeedsQueue reports whether it is a mistake if no queue gets m. An exchange may have no subscribers, and the queue for a transient reply
// may have ended with its client. Any other message names a queue that should exist.
//
// A job is recognised by its header rather than by a field that Kind.Message sets. The rule thus also holds for a job that was stored in an
// outbox or delivered, and Kind.Message returns a value that a Schedule accepts.
func (m *Message) NeedsQueue() bool { return m.Exchange == "" && (!m.Transient || m.Kind() != "") }

// MessageID is a generated id, see backend.IDSource. Instance and Number are its two random halves; the remote protocol fixes their
// names.
type MessageID struct {
	Instance, Number uint64
	Stamp            *Stamp // not part of the id, but stored with it; nil unless a client may resend the publish
}

// GeneratedIDBytes is the length of an encoded MessageID.
const GeneratedIDBytes = 16

// String returns the id as deliveries show it.
func (id MessageID) String() string {
	raw := make([]byte, 0, GeneratedIDBytes)
	return hex.EncodeToString(wire.AppendUint64(wire.AppendUint64(raw, id.Instance), id.Number))
}
