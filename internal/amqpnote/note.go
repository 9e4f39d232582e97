// Package amqpnote defines the JSON in the Note of a queue, an exchange or a binding. It keeps RabbitMQ's properties for which the broker
// has no setting. The AMQP listener and the import of definitions both read and write it.
package amqpnote

import "encoding/json"

// Delayed is the type of the exchanges of RabbitMQ's delayed message plugin.
const Delayed = "x-delayed-message"

// Note is stored as JSON, which later releases must read.
type Note struct {
	Type    string `json:"type,omitempty"`    // of a queue, or Delayed
	Durable *bool  `json:"durable,omitempty"` // of a queue, as it was declared
	// Digest identifies the arguments with which a client has created the queue or exchange. It is "" if no client has.
	Digest string `json:"digest,omitempty"`
	// Policy names the arguments that an import of definitions took from a policy. Clients do not declare them, so they are not compared.
	Policy []string `json:"policy,omitempty"`
	// Declared holds the declared arguments that a policy can set. It is nil unless the server had a definitions file.
	Declared map[string]json.RawMessage `json:"declared,omitzero"`
	// Arguments holds the arguments that have no effect, for people to read. They are never compared.
	Arguments map[string]any `json:"arguments,omitempty"`
}

// String returns the stored form, which is "" for an empty note.
func (n Note) String() string {
	if text, _ := json.Marshal(n); len(text) > len("{}") { // Marshal cannot fail for these values.
		return string(text)
	}
	return ""
}

// Parse reads a stored note. It returns an empty Note for a note that Go code has written for another purpose.
func Parse(stored string) (n Note) {
	if stored == "" || json.Unmarshal([]byte(stored), &n) != nil {
		return Note{}
	}
	return n
}
