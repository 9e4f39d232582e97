package route

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the fields of extended routing are validated, and a table reports whether it has any.

func TestHashSettingsAreValidated(t *testing.T) {
	for want, d := range map[string]Exchange{
		"the exchange is of kind":  {Name: "x", Kind: Topic, HashProperty: HashTimestamp},
		"together with HashHeader": {Name: "x", Kind: ConsistentHash, HashHeader: "h", HashProperty: HashTimestamp},
		"want message_id":          {Name: "x", Kind: ConsistentHash, HashProperty: "reply_to"},
	} {
		_, err := newDeclarations().declare([]any{d})
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "Exchange.HashProperty")
	}
}

func variantOf(argument int, note string) Binding {
	return Binding{Exchange: "x", Queue: "q", Headers: Variant(map[string]any{"a": argument}), Note: note}
}

func TestHasExtendedRouting(t *testing.T) {
	plain := Binding{Exchange: "x", Queue: "q"}
	for name, c := range map[string]struct {
		exchange Exchange
		bindings []any
	}{
		"HashHeader":   {Exchange{Kind: ConsistentHash, HashHeader: "h"}, []any{plain}},
		"HashProperty": {Exchange{Kind: ConsistentHash, HashProperty: HashMessageID}, []any{plain}},
		"Delayed":      {Exchange{Kind: Topic, Delayed: true}, []any{plain}},
		"WeightFactor": {Exchange{Kind: ConsistentHash}, []any{Binding{Exchange: "x", Queue: "q", WeightFactor: 3}}},
		"variants":     {Exchange{Kind: Direct}, []any{variantOf(1, ""), variantOf(2, "")}},
	} {
		c.exchange.Name = "x"
		top := declared(t, append(c.bindings, queue{"q"}, c.exchange)...)
		without := declared(t, queue{"q"}, Exchange{Name: "x", Kind: c.exchange.Kind}, plain)
		require.True(t, top.HasExtendedRouting(), name)
		require.False(t, without.HasExtendedRouting(), name)
	}
}

func TestVariantsAreRemovedOneByOne(t *testing.T) {
	first, second := variantOf(1, "first"), variantOf(2, "second")
	require.Equal(t, first.Headers, Variant(first.Headers), "a digest is not digested again")
	require.Empty(t, Variant(nil))

	top := declared(t, queue{"q"}, Exchange{Name: "x", Kind: Direct}, first, second)
	require.Equal(t, []string{"q"}, routed(t, top, "x", "", nil))
	top = top.remove(first)
	require.Empty(t, top.BindingNote(first))
	require.Equal(t, "second", top.BindingNote(variantOf(2, "")))
	require.Equal(t, []string{"q"}, routed(t, top, "x", "", nil))
	require.Empty(t, routed(t, top.remove(second), "x", "", nil))
}
