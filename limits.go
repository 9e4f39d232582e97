package bourse

import (
	"fmt"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// Limits of every broker. Options can lower some of them, as noted there.
const (
	MaxNameBytes     = 255       // of a name, routing key, binding key or message id
	MaxHeaders       = 64        // per message
	MaxHeaderBytes   = 64 << 10  // of a message's headers, encoded
	MaxBodyBytes     = 128 << 20 // of a body; Options.MaxBodyBytes defaults to 16 MiB
	MaxPriorities    = 256       // levels of a queue
	MaxPrefetch      = 65535     // unacked deliveries of a subscription
	MaxExchangeHops  = 64        // exchanges that one publish may visit, over bindings and alternates
	MaxQueues        = 10_000    // of a broker
	MaxExchanges     = 10_000    // of a broker
	MaxBindings      = 100_000   // of a broker
	MaxBindingBytes  = 64 << 20  // of all bindings of a broker: names, keys and headers, encoded
	MaxDeclarations  = 250_000   // in one Declare or Delete
	MaxWeight        = 100       // of a binding to a ConsistentHash exchange
	MaxAckDeadline   = 7 * 24 * time.Hour
	MaxDelay         = 10 * 365 * 24 * time.Hour
	DefaultRetries   = 20               // failures a message survives
	DefaultDeadline  = 30 * time.Minute // for a delivery to be settled
	DefaultBodyBytes = 16 << 20
)

// MaxGroupConcurrency is the maximum of Queue.GroupConcurrency, apart from NoLimit.
const MaxGroupConcurrency = MaxPrefetch

// MaxConsumerPriority is the highest SubscribeOptions.Priority. The lowest is -MaxConsumerPriority.
const MaxConsumerPriority = 1000

// checkMessage returns an *InvalidError if m breaks a rule or a limit. The name of the exchange is checked when the
// message is routed.
func (b *node) checkMessage(m *Message) error {
	if err := route.ValidateKey("Message.RoutingKey", m.RoutingKey); err != nil {
		return err
	}
	if m.ID != "" {
		if err := route.ValidateName("Message.ID", m.ID); err != nil {
			return err
		}
	}
	if err := route.ValidateKey("Message.GroupID", m.GroupID); err != nil {
		return err
	}
	if len(m.Body) > b.opts.maxBodyBytes {
		return &InvalidError{Field: "Message.Body", Reason: fmt.Sprintf("%d bytes, limit %d", len(m.Body), b.opts.maxBodyBytes)}
	}
	if t := m.Timestamp; !t.IsZero() && !time.Unix(0, t.UnixNano()).Equal(t) {
		return engine.Invalid("Message.Timestamp", "is %v, want a time in the years 1678 to 2261", t)
	}
	if len(m.Headers) > 0 || m.Timeout != 0 {
		if err := (*machine.Message)(m).ValidateHeaders(""); err != nil {
			return err
		}
	}
	return b.checkTimes(m)
}

// checkTimes checks the fields of m that are times.
func (b *node) checkTimes(m *Message) error {
	switch {
	case m.TTL < NoWait || m.TTL > MaxDelay:
		return engine.Invalid("Message.TTL", "is %v, want 0 to %v, or NoWait", m.TTL, time.Duration(MaxDelay))
	case m.Delay < 0 || m.Delay > MaxDelay:
		return engine.Invalid("Message.Delay", "is %v, want 0 to %v", m.Delay, time.Duration(MaxDelay))
	case m.DeliverAt.IsZero() || m.Delay != 0: // a message that was delivered has an old DeliverAt, and Delay takes precedence
		return nil
	case !time.Unix(0, m.DeliverAt.UnixNano()).Equal(m.DeliverAt):
		return engine.Invalid("Message.DeliverAt", "is %v, want a time in the years 1678 to 2261", m.DeliverAt)
	case m.DeliverAt.Sub(b.clock.Shown()) > MaxDelay:
		return engine.Invalid("Message.DeliverAt", "is %v, more than %v ahead", m.DeliverAt, time.Duration(MaxDelay))
	}
	return nil
}

// countDeclarations returns ErrTooMany for more than one call may have.
func countDeclarations(ds []Declaration) error {
	if len(ds) > MaxDeclarations {
		return errorf("%d declarations in one call, the limit is %d: %w", len(ds), MaxDeclarations, ErrTooMany)
	}
	return nil
}
