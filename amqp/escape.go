package amqp

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// RabbitMQ allows control characters in names, and any bytes in routing keys. The broker allows neither, so that they stay text wherever
// they are shown. Each such byte is therefore stored as the private use character escapeBase + byte, and clients get the byte back.
const (
	escapeBase   = 0x10FE00
	escapePrefix = "\xf4\x8f" // with which these characters begin in UTF-8
)

func isEscape(r rune) bool { return r&^0xFF == escapeBase }

// escape converts a name or a routing key of a client to the broker's form.
func escape(s string) string {
	plain := 0
	for plain < len(s) && s[plain] >= ' ' && s[plain] <= '~' {
		plain++
	}
	if plain == len(s) {
		return s
	}
	out := make([]byte, 0, len(s))
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if unicode.IsControl(r) || isEscape(r) || r == utf8.RuneError && size == 1 {
			for i := range size {
				out = utf8.AppendRune(out, escapeBase+rune(s[i]))
			}
		} else {
			out = append(out, s[:size]...)
		}
		s = s[size:]
	}
	return string(out)
}

// unescape is the inverse of escape.
func unescape(s string) string {
	if !strings.Contains(s, escapePrefix) {
		return s
	}
	var out []byte
	for _, r := range s {
		if isEscape(r) {
			out = append(out, byte(r))
		} else {
			out = utf8.AppendRune(out, r)
		}
	}
	return string(out)
}

func nameValue(s string) frame.Value { return frame.Text(unescape(s)) }

// names are the fields of a method that name something in the broker.
type names struct{ exchange, destination, queue, routingKey string }

// escapeNames escapes the names in m, and returns them as they were. The caller must restore them: the reader reuses m, and a field that
// the following methods lack would be escaped again and again.
func escapeNames(m *frame.Method) names {
	sent := names{m.Exchange, m.Destination, m.Queue, m.RoutingKey}
	names{escape(m.Exchange), escape(m.Destination), escape(m.Queue), escape(m.RoutingKey)}.setIn(m)
	return sent
}

func (n names) setIn(m *frame.Method) {
	m.Exchange = n.exchange
	m.Destination = n.destination
	m.Queue = n.queue
	m.RoutingKey = n.routingKey
}
