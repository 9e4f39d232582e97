package route

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the fields of engine.FeatureAMQPParity are validated, and hidden from earlier releases. Method: what such a release reads must
// equal a table that was declared without those fields.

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

func TestEarlierReleasesSeeNoExtendedRouting(t *testing.T) {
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
		earlier := declared(t, queue{"q"}, Exchange{Name: "x", Kind: c.exchange.Kind}, plain)
		require.True(t, top.HasExtendedRouting(), name)
		require.False(t, earlier.HasExtendedRouting(), name)
		require.Equal(t, earlier.encoded(), top.AppendEarlierBindings(top.AppendEarlierExchanges(nil)), name)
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

func TestWhatAnEarlierReleaseSendsIsCompleted(t *testing.T) {
	whole, seen := Exchange{Name: "x", Kind: Direct, Delayed: true}, Exchange{Name: "x", Kind: Direct}
	plain, other := Binding{Exchange: "x", Queue: "q"}, Binding{Exchange: "x", Queue: "q", Key: "other"}
	top := declared(t, queue{"q"}, whole, plain, variantOf(1, "note"), other)
	require.Equal(t, whole, top.CompleteExchange(seen))
	seen.Kind = Topic
	require.Equal(t, seen, top.CompleteExchange(seen))

	found := top.BindingsSeenAs(plain)
	require.Len(t, found, 2)
	require.Empty(t, found[0].Headers)
	require.Equal(t, variantOf(1, "").Headers, found[1].Headers)
	require.Empty(t, top.BindingsSeenAs(Binding{Exchange: "missing", Queue: "q"}))
}

func TestOnlyAVisibleNoteNeedsAMQPInEarlierReleases(t *testing.T) {
	plain := Binding{Exchange: "x", Queue: "q"}
	top := declared(t, queue{"q"}, Exchange{Name: "x", Kind: Direct}, plain, variantOf(1, "note"))
	require.False(t, top.EarlierNeedsAMQP())
	require.True(t, top.remove(plain).EarlierNeedsAMQP())
	require.True(t, declared(t, Exchange{Name: "x", Note: "note"}).EarlierNeedsAMQP())
}
