package model

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has Message.Properties and Message.MoreKeys.

// The limits of Message.Properties and Message.MoreKeys.
const (
	MaxPropertyBytes = 129 << 10 // a little more than the largest frame of AMQP
	MaxMoreKeys      = 256
)

// NeedsAMQP reports whether m has a field that came with machine.RulesAMQP.
func (m *Message) NeedsAMQP() bool { return len(m.Properties) > 0 || len(m.MoreKeys) > 0 }

// NamesQueues reports whether m goes to several queues by name. A node with an outdated topology could then find some of them and miss the
// others unnoticed.
func (m *Message) NamesQueues() bool { return len(m.MoreKeys) > 0 && m.Exchange == "" }

// validateAMQP checks Properties and MoreKeys. An error names the field with prefix before it.
func (m *Message) validateAMQP(prefix string) *engine.InvalidError {
	switch {
	case len(m.Properties) > MaxPropertyBytes:
		return engine.Invalid(prefix+"Message.Properties", "has %d bytes, the limit is %d", len(m.Properties), MaxPropertyBytes)
	case len(m.MoreKeys) > MaxMoreKeys:
		return engine.Invalid(prefix+"Message.MoreKeys", "has %d keys, the limit is %d", len(m.MoreKeys), MaxMoreKeys)
	}
	for _, key := range m.MoreKeys {
		if err := route.ValidateKey(prefix+"Message.MoreKeys", key); err != nil {
			return err
		}
	}
	return nil
}

// appendKeys appends each key with its length.
func appendKeys(dst []byte, keys []string) []byte {
	for _, key := range keys {
		dst = wire.AppendString(dst, key)
	}
	return dst
}

// PropertiesAndKeys is the part of Envelope.Message for these two fields.
func (m *Envelope) PropertiesAndKeys(out *Message) error {
	if len(m.properties) > 0 {
		out.Properties = slices.Clip(m.properties)
	}
	r := wire.NewReader(m.moreKeys)
	for r.Len() > 0 && r.Err() == nil && len(out.MoreKeys) < MaxMoreKeys {
		out.MoreKeys = append(out.MoreKeys, r.String())
	}
	return r.Done()
}
