package model

import (
	"maps"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

// TimeoutHeader is the header in which Message.Timeout is stored, in nanoseconds. No queue acts on it, so it needs no flag.
const TimeoutHeader = "bourse.timeout"

// storedHeaders returns the headers of m as they are encoded.
func (m *Message) storedHeaders() map[string]any {
	if m.Timeout == 0 {
		return m.Headers
	}
	all := make(map[string]any, len(m.Headers)+1)
	maps.Copy(all, m.Headers)
	all[TimeoutHeader] = int64(m.Timeout)
	return all
}

// setStoredHeaders is the inverse of storedHeaders. m takes ownership of h. A value that is not a valid timeout stays a header.
func (m *Message) setStoredHeaders(h map[string]any) {
	if n, ok := h[TimeoutHeader].(int64); ok && n > 0 && n <= int64(MaxAckDeadline) {
		m.Timeout = time.Duration(n)
		delete(h, TimeoutHeader)
		if len(h) == 0 {
			h = nil
		}
	}
	m.Headers = h
}

// ValidateHeaders checks Headers and Timeout of m, which share the limits of headers. An error names the field with prefix before it.
func (m *Message) ValidateHeaders(prefix string) *engine.InvalidError {
	if m.Timeout < 0 || m.Timeout > MaxAckDeadline {
		return engine.Invalid(prefix+"Message.Timeout", "is %v, want 0 to %v", m.Timeout, time.Duration(MaxAckDeadline))
	}
	if err := route.ValidateHeaderSet("Message.Headers", m.Headers, false); err != nil {
		err.Field = prefix + err.Field
		return err
	}
	if v, ok := m.Headers[TimeoutHeader]; ok {
		var read Message
		h, _ := route.DecodeHeaders(route.AppendHeaders(nil, map[string]any{TimeoutHeader: v})) // v is valid
		read.setStoredHeaders(h)
		if read.Timeout != 0 || m.Timeout != 0 {
			return engine.Invalid(prefix+"Message.Headers", "header %q is reserved: set Message.Timeout instead", TimeoutHeader)
		}
	}
	if m.Timeout != 0 {
		if err := route.ValidateHeaderSet("", m.storedHeaders(), false); err != nil {
			return engine.Invalid(prefix+"Message.Headers", "with Message.Timeout, which is stored as a header, it %s", err.Reason)
		}
	}
	return nil
}
