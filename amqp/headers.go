package amqp

import (
	"bytes"
	"iter"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// copiedHeaders iterates, in wire order, over the headers of a publish that are copied to Message.Headers for Go code.
func copiedHeaders(headers frame.Table) iter.Seq2[[]byte, frame.Value] {
	return func(yield func([]byte, frame.Value) bool) {
		var copier amqpprop.Copier
		for name, v := range headers.All() {
			if copier.Copies(name, v.Type, v.Data) && !yield(name, v) {
				return
			}
		}
	}
}

// headerValue converts v to the type in which the broker returns it. False means that Message.Headers cannot hold it.
func headerValue(v frame.Value) (any, bool) {
	if n, ok := v.Int(); ok {
		return n, true
	}
	if x, ok := v.Float(); ok {
		return x, true
	}
	if seconds, ok := v.Seconds(); ok {
		return time.Unix(seconds, 0).UTC(), true
	}
	switch v.Type {
	case 't':
		return v.True(), true
	case 'S':
		return v.Text(), true
	case 'x':
		return append([]byte{}, v.Data...), true
	}
	return nil, false
}

// fieldValue converts a value of Message.Headers to an AMQP value.
func fieldValue(value any) frame.Value {
	switch value := value.(type) {
	case bool:
		return frame.Bool(value)
	case int64:
		return frame.Int(value)
	case uint64: // above the range of int64, which AMQP has no type for
		return frame.Text(strconv.FormatUint(value, 10))
	case float64:
		return frame.Float(value)
	case time.Time:
		return frame.Time(value.Unix())
	case string:
		return frame.Text(value)
	case []byte:
		return frame.Value{Type: 'x', Data: value}
	}
	return frame.Value{Type: 'V'}
}

// sameValue reports whether value equals the result of headerValue(v).
func sameValue(v frame.Value, value any) bool {
	switch value := value.(type) {
	case bool:
		return v.Type == 't' && v.True() == value
	case int64:
		n, ok := v.Int()
		return ok && n == value
	case float64:
		x, ok := v.Float()
		return ok && (x == value || math.IsNaN(x) && math.IsNaN(value))
	case time.Time:
		seconds, ok := v.Seconds()
		return ok && seconds == value.Unix()
	case string:
		return v.Type == 'S' && string(v.Data) == value
	case []byte:
		return v.Type == 'x' && bytes.Equal(v.Data, value)
	}
	return false
}

// mergeHeaders returns the published headers, updated with what Go code has since changed, deleted or added in current.
func mergeHeaders(published frame.Table, current map[string]any) (_ frame.Table, changed bool) {
	if len(published) == 0 && len(current) == 0 { // copiedHeaders sets up a table of names, even for no headers
		return published, false
	}
	expected := 0
	for name, v := range copiedHeaders(published) {
		expected++
		changed = changed || !sameValue(v, current[string(name)])
	}
	if !changed && expected == len(current) {
		return published, false
	}
	newer, outdated := maps.Clone(current), map[string]bool{}
	for name, v := range copiedHeaders(published) {
		if sameValue(v, current[string(name)]) {
			delete(newer, string(name))
		} else {
			outdated[string(name)] = true
		}
	}
	merged := frame.Table{}
	for name, v := range published.All() {
		if _, replaced := newer[string(name)]; !replaced && !outdated[string(name)] {
			merged = merged.With(string(name), v)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(newer)) {
		merged = merged.With(name, fieldValue(newer[name]))
	}
	return merged, true
}

// textsOf iterates over the strings in an array. RabbitMQ skips the other elements of CC and BCC too.
func textsOf(array frame.Value) iter.Seq[frame.Value] {
	return func(yield func(frame.Value) bool) {
		for v := range array.Elements() {
			if v.Type == 'S' && !yield(v) {
				return
			}
		}
	}
}

// addKeys adds the routing keys in the header CC or BCC to m.
func addKeys(m *bourse.Message, name string, array frame.Value) error {
	if array.Type != 'A' {
		return refuse(preconditionFailed, "invalid message: the header %s is not an array", name)
	}
	for v := range textsOf(array) {
		if len(m.MoreKeys) == bourse.MaxMoreKeys || len(v.Data) > bourse.MaxNameBytes {
			return refuse(preconditionFailed, "the headers CC and BCC are limited to %d keys of %d bytes", bourse.MaxMoreKeys,
				bourse.MaxNameBytes)
		}
		m.MoreKeys = append(m.MoreKeys, escape(v.Text()))
	}
	return nil
}

// without returns headers without those of that name.
func without(headers frame.Table, name string) frame.Table {
	rest := frame.Table{}
	for n, v := range headers.All() {
		if string(n) != name {
			rest = rest.With(string(n), v)
		}
	}
	return rest
}
