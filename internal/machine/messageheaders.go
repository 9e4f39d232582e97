package machine

import (
	"bytes"
	"fmt"
	"maps"
)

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

// CloneHeaders copies h and the values in it.
func CloneHeaders(h map[string]any) map[string]any {
	h = maps.Clone(h)
	for name, v := range h {
		if b, ok := v.([]byte); ok {
			h[name] = bytes.Clone(b)
		}
	}
	return h
}
