package route

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/boursemq/bourse/internal/btree"
)

// In AMQP the arguments of a binding belong to its identity, even if its exchange ignores them. Such a binding is a variant: its Headers
// hold only a digest of the arguments. Variants route alike, and each is removed on its own.

// VariantHeader is the only header of a variant.
const VariantHeader = "bourse.arguments"

// HasVariants reports whether the bindings of an exchange of this kind can be variants. A ConsistentHash exchange would add up their
// weights.
func (k ExchangeKind) HasVariants() bool { return k == Direct || k == Topic || k == Fanout }

// Variant returns the Headers of the variant with these arguments, or none if there are no arguments. The digest is a format.
func Variant(arguments map[string]any) map[string]any {
	if len(arguments) == 0 || IsVariant(arguments) {
		return arguments
	}
	sum := sha256.Sum256(AppendHeaders(nil, arguments))
	return map[string]any{VariantHeader: hex.EncodeToString(sum[:8])}
}

// IsVariant reports whether headers are those of a variant.
func IsVariant(headers map[string]any) bool {
	_, found := headers[VariantHeader].(string)
	return found && len(headers) == 1
}

// isVariant is for a binding in a table. Only those at a HeadersMatch exchange have other Headers.
func (t *Table) isVariant(b *binding) bool {
	if b.identity == "" {
		return false
	}
	ex, _ := t.exchange(b.Exchange)
	return ex.Kind != HeadersMatch
}

// hasVariantOf reports whether any binding has the key and the target of b.
func (ex *exchange) hasVariantOf(b *binding) bool {
	found := false
	first := &binding{Binding: Binding{Exchange: b.Exchange, Queue: b.Queue, Destination: b.Destination, Key: b.Key}}
	btree.AscendGreaterOrEqual(ex.bindings, first, func(o *binding) bool {
		found = o.sameTarget(b) && o.Key == b.Key
		return false
	})
	return found
}

// BindingNote returns the Note with which d was created, or "" if d does not exist.
func (t *Table) BindingNote(d Binding) string {
	if ex, ok := t.exchange(d.Exchange); ok {
		if b, ok := btree.Find(ex.bindings, newBinding(d, ex.Kind, 0)); ok {
			return b.Note
		}
	}
	return ""
}
