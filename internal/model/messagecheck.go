package model

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

// Check returns an *InvalidError if m breaks a rule or a limit. The exchange name is checked later, by routing.
func (m *Message) Check(maxBodyBytes int, clock WallClock) error {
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
	if len(m.Body) > maxBodyBytes {
		return engine.Invalid("Message.Body", "%d bytes, limit %d", len(m.Body), maxBodyBytes)
	}
	if t := m.Timestamp; !t.IsZero() && !time.Unix(0, t.UnixNano()).Equal(t) {
		return engine.Invalid("Message.Timestamp", "is %v, want a time in the years 1678 to 2261", t)
	}
	if len(m.Headers) > 0 || m.Timeout != 0 {
		if err := m.ValidateHeaders(""); err != nil {
			return err
		}
	}
	if m.OwnRetries() {
		if err := m.retryPolicy().validate(""); err != nil {
			return err
		}
	}
	if len(m.Properties) > 0 || len(m.MoreKeys) > 0 {
		if err := m.validateAMQP(""); err != nil {
			return err
		}
	}
	return m.checkTimes(clock)
}

func (m *Message) checkTimes(clock WallClock) error {
	switch {
	case m.TTL < NoWait || m.TTL > MaxDelay:
		return engine.Invalid("Message.TTL", "is %v, want 0 to %v, or NoWait", m.TTL, time.Duration(MaxDelay))
	case m.Delay < 0 || m.Delay > MaxDelay:
		return engine.Invalid("Message.Delay", "is %v, want 0 to %v", m.Delay, time.Duration(MaxDelay))
	case m.DeliverAt.IsZero() || m.Delay != 0: // a republished delivery has an old DeliverAt, so Delay takes precedence
		return nil
	case !time.Unix(0, m.DeliverAt.UnixNano()).Equal(m.DeliverAt):
		return engine.Invalid("Message.DeliverAt", "is %v, want a time in the years 1678 to 2261", m.DeliverAt)
	case m.DeliverAt.Sub(clock.Shown()) > MaxDelay:
		return engine.Invalid("Message.DeliverAt", "is %v, more than %v ahead", m.DeliverAt, time.Duration(MaxDelay))
	}
	return nil
}
