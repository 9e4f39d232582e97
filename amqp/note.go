package amqp

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/amqpnote"
)

// The limits of Note.Arguments, which keep a note within bourse.MaxNoteBytes even if JSON escapes every byte.
const (
	maxNotedArguments = 5
	maxNotedBytes     = 64 // of a name, and of a string
)

func noteArgument(n *amqpnote.Note, name string, v frame.Value) {
	if len(n.Arguments) == maxNotedArguments {
		return
	}
	clip := func(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxNotedBytes)], "") }
	var value any // null stands for the types that are not noted
	if i, isInt := v.Int(); isInt {
		value = i
	} else if v.Type == 't' {
		value = v.True()
	} else if v.Type == 'S' {
		value = clip(v.Text())
	}
	if n.Arguments == nil {
		n.Arguments = map[string]any{}
	}
	n.Arguments[clip(name)] = value
}

func digestOf(settings []setting) string {
	h := fnv.New64a()
	for _, s := range settings {
		if s.value != (absent{}) {
			_, _ = fmt.Fprintf(h, "%s=%v\n", s.arg, s.value) // a hash returns no error
		}
	}
	return strconv.FormatUint(h.Sum64(), 36)
}

// compareSettings returns an error for the first argument in want that differs from the current setting in have. As with RabbitMQ's
// policies, changing a setting in Go must not lock out clients. So the arguments that created the queue or exchange always match, and a
// client may omit any argument if no client has created it.
func compareSettings(r resource, n amqpnote.Note, want, have []setting) error {
	if n.Digest == digestOf(want) {
		return nil
	}
	for i, s := range want {
		if s != have[i] && (n.Digest != "" || s.value != absent{}) && !slices.Contains(n.Policy, s.arg) {
			return r.inequivalent(s.arg, s.value, have[i].value)
		}
	}
	return nil
}

// typeOf returns the type of an exchange as clients name it.
func typeOf(x bourse.Exchange) string {
	if x.Delayed || amqpnote.Parse(x.Note).Type == amqpnote.Delayed {
		return amqpnote.Delayed
	}
	return typeName(x.Kind)
}
