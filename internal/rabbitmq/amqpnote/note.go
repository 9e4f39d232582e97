// Package amqpnote defines the JSON in the Note of a queue, an exchange or a binding. It keeps RabbitMQ's properties for which the broker
// has no setting. The AMQP listener and the import of definitions both read and write it.
package amqpnote

import (
	"encoding/json"
	"strings"
	"time"
)

// Delayed is the type of the exchanges of RabbitMQ's delayed message plugin.
const Delayed = "x-delayed-message"

// Note is stored as JSON, so its field names must not change.
type Note struct {
	Type string `json:"type,omitempty"` // of a queue, or Delayed
	// StrictPriorities is what model.IsStrictQuorum looks for, so it must stay the second field.
	StrictPriorities bool  `json:"strictPriorities,omitempty"`
	Durable          *bool `json:"durable,omitempty"` // of a queue, as it was declared
	// Digest identifies the arguments with which a client has created the queue or exchange. It is "" if no client has.
	Digest string `json:"digest,omitempty"`
	// Policy names the arguments that an import of definitions took from a policy. Clients do not declare them, so they are not compared.
	Policy []string `json:"policy,omitempty"`
	// Imported says that an import of definitions for AMQP clients has created the queue.
	Imported bool `json:"imported,omitempty"`
	// ImportedType and ImportedDigest are Type and Digest for such an import. They bind a client less: it may rely on the default type of
	// its virtual host, and leave out arguments.
	ImportedType   string `json:"importedType,omitempty"`
	ImportedDigest string `json:"importedDigest,omitempty"`
	// Declared holds the declared arguments that a policy can set. It is nil unless the server had a definitions file.
	Declared map[string]json.RawMessage `json:"declared,omitzero"`
	// ConsumerTimeout is a queue's consumer timeout in milliseconds, if it is not below the limit of Queue.AckDeadline. It applies only
	// while AckDeadline is at that limit.
	ConsumerTimeout int64 `json:"consumerTimeout,omitempty"`
	// Arguments holds the arguments that are never compared: those of a delayed retry, and those that have no effect.
	Arguments map[string]any `json:"arguments,omitempty"`
}

// MaxTimeout is what any longer consumer timeout counts as, so that its end is a valid time.
const MaxTimeout = 100 * 365 * 24 * time.Hour

// Timeout converts a consumer timeout in milliseconds.
func Timeout(millis int64) time.Duration {
	return time.Duration(min(millis, MaxTimeout.Milliseconds())) * time.Millisecond
}

// String returns the stored form, which is "" for an empty note.
func (n Note) String() string {
	if text, _ := json.Marshal(n); len(text) > len("{}") { // Marshal cannot fail for these values.
		return string(text)
	}
	return ""
}

// Within is like String, but leaves out Arguments if the result would have more than limit bytes.
func (n Note) Within(limit int) string {
	if text := n.String(); len(text) <= limit {
		return text
	}
	n.Arguments = nil
	return n.String()
}

// Parse reads a stored note. It returns an empty Note for a note that Go code has written for another purpose.
func Parse(stored string) (n Note) {
	if stored == "" || json.Unmarshal([]byte(stored), &n) != nil {
		return Note{}
	}
	return n
}

// The limits of Note.Arguments, which keep a note within bourse.MaxNoteBytes even if JSON escapes every byte.
const (
	maxNotedArguments = 5
	maxNotedBytes     = 64 // of a name, and of a string
)

// AddArgument records an argument that is never compared. A value other than an int64, a bool or a string is recorded as null.
func (n *Note) AddArgument(name string, value any) {
	if len(n.Arguments) == maxNotedArguments {
		return
	}
	clip := func(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxNotedBytes)], "") }
	switch v := value.(type) {
	case int64, bool:
	case string:
		value = clip(v)
	default:
		value = nil
	}
	if n.Arguments == nil {
		n.Arguments = map[string]any{}
	}
	n.Arguments[clip(name)] = value
}
