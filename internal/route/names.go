package route

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse/engine"
)

// Limits of names, headers and exchanges.
const (
	MaxNameBytes    = 255      // of a name, routing key, binding key or message id
	MaxHeaders      = 64       // per message
	MaxHeaderBytes  = 64 << 10 // of a message's headers, encoded
	MaxExchangeHops = 64       // exchanges visited by one publish, over bindings and alternates
	MaxExchanges    = 10_000   // of a broker
	MaxBindings     = 100_000  // of a broker
	MaxBindingBytes = 64 << 20 // of all bindings of a broker, encoded; stored data may have more
	MaxWeight       = 100      // of a binding to a ConsistentHash exchange
	MaxWeightFactor = 1 << 24  // of such a binding
	MaxNoteBytes    = 4 << 10  // of the note of a declaration
)

// reservedPrefix starts the names that only the broker itself may declare.
const reservedPrefix = "bourse."

// ValidateName checks the name of a queue or exchange, or another identifier that must not be empty: 1 to MaxNameBytes bytes of UTF-8
// without control characters. It returns nil if s is valid. The result is a concrete type, so compare it with nil before converting it to
// an error.
func ValidateName(field, s string) *engine.InvalidError {
	if s == "" {
		return engine.Invalid(field, "is empty")
	}
	return ValidateKey(field, s)
}

// ValidateKey checks a routing key or binding key. It may be empty, and otherwise the rules of names hold.
func ValidateKey(field, s string) *engine.InvalidError {
	if len(s) > MaxNameBytes {
		return engine.Invalid(field, "has %d bytes, the limit is %d", len(s), MaxNameBytes)
	}
	if printableASCII(s) { // a fast path, since every message has keys to check
		return nil
	}
	if !utf8.ValidString(s) {
		return engine.Invalid(field, "is not UTF-8")
	}
	if i := strings.IndexFunc(s, unicode.IsControl); i >= 0 {
		return engine.Invalid(field, "has a control character at byte %d", i)
	}
	return nil
}

// ValidateNote checks the note of a declaration.
func ValidateNote(field, s string) *engine.InvalidError {
	switch {
	case len(s) > MaxNoteBytes:
		return engine.Invalid(field, "has %d bytes, the limit is %d", len(s), MaxNoteBytes)
	case !utf8.ValidString(s):
		return engine.Invalid(field, "is not UTF-8")
	}
	return nil
}

func printableASCII(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// ValidateOwnName checks a name that a caller declares, binds or deletes. Names that start with "bourse." belong to the broker.
func ValidateOwnName(field, s string) *engine.InvalidError {
	if err := ValidateName(field, s); err != nil {
		return err
	}
	if strings.HasPrefix(s, reservedPrefix) {
		return engine.Invalid(field, "%q is reserved: names that start with %q belong to the broker", s, reservedPrefix)
	}
	return nil
}

// ValidateExchangeName is ValidateOwnName for an exchange. Its error says that the empty name is the default exchange.
func ValidateExchangeName(field, s string) *engine.InvalidError {
	if s == "" {
		return engine.Invalid(field, "is empty: the default exchange always exists and cannot be declared, bound or deleted")
	}
	return ValidateOwnName(field, s)
}
