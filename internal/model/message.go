package model

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/boursemq/bourse/internal/wire"
)

// Message is a message to encode or to show, as bourse.Message describes it. Mandatory, Delay and Transient are instructions for the
// broker, and are not stored.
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
	Properties []byte   // carried, never read
	MoreKeys   []string // further routing keys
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

// MessageID is an id that the broker has generated. Instance is chosen at random when the broker opens, and Number is a counter.
type MessageID struct {
	Instance, Number uint64
	Stamp            *Stamp // not part of the id, but stored with it; nil unless a client may resend the publish
}

// GeneratedIDBytes is the length of an encoded MessageID.
const GeneratedIDBytes = 16

// String returns the id as deliveries show it.
func (id MessageID) String() string {
	return hex.EncodeToString(wire.AppendUint64(wire.AppendUint64(nil, id.Instance), id.Number))
}
