package definitions

import (
	"encoding/binary"
	"math"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// decodeOpaque is decodeHeader for a list or an object.
func decodeOpaque(v jsonc.Value) (any, bool) {
	encoded, ok := appendField(nil, v)
	if !ok {
		return nil, false
	}
	return amqpprop.Opaque(encoded[0], encoded[1+4:]), true
}

// appendField appends a JSON value with the AMQP type that RabbitMQ's import gives it.
func appendField(dst []byte, v jsonc.Value) (_ []byte, ok bool) {
	long := func(typ byte, data []byte) []byte {
		return append(binary.BigEndian.AppendUint32(append(dst, typ), uint32(len(data))), data...)
	}
	var inner []byte
	if v.Kind() == jsonc.List {
		for entry := range v.Entries() {
			inner, ok = appendField(inner, entry)
			if !ok {
				return nil, false
			}
		}
		return long('A', inner), true
	}
	if v.Kind() == jsonc.Object {
		for name, member := range v.Members() {
			inner, ok = appendField(append(append(inner, byte(len(name))), name...), member)
			if !ok || len(name) > bourse.MaxNameBytes || len(inner) > bourse.MaxHeaderBytes {
				return nil, false
			}
		}
		return long('F', inner), true
	}
	value, ok := decodeHeader(v)
	switch value := value.(type) {
	case string:
		return long('S', []byte(value)), ok
	case int64:
		return binary.BigEndian.AppendUint64(append(dst, 'l'), uint64(value)), ok
	case float64:
		return binary.BigEndian.AppendUint64(append(dst, 'd'), math.Float64bits(value)), ok
	case bool:
		if value {
			return append(dst, 't', 1), ok
		}
		return append(dst, 't', 0), ok
	}
	return append(dst, 'V'), ok
}
