package dedup

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/treetest"
)

func TestPackedTreesKeepAllFields(t *testing.T) {
	treetest.RequireAllFieldsKept(t, newIDKeys())
	treetest.RequireAllFieldsKept(t, newIDs())
}

func TestTooManySendersAreForgotten(t *testing.T) {
	var many Senders
	for sender := range uint64(maxSenderWeight / 4) {
		many.Add(1, model.Stamp{Sender: sender}, 1)
	}
	require.LessOrEqual(t, many.weight, maxSenderWeight)
	require.False(t, many.Has(1, model.Stamp{Sender: 0}))
	require.True(t, many.Has(1, model.Stamp{Sender: maxSenderWeight/4 - 1}))
}

func TestGeneratedIDsAreForgottenFirst(t *testing.T) {
	var x Index
	for i, generated := range []bool{false, true, false} {
		x.Add(ID{Key: model.IDKey{Low: uint64(i + 1)}, Number: uint64(i + 1), Generated: generated}, 2)
		x.Check()
	}
	require.Equal(t, []bool{true, false, true}, []bool{x.Has(1), x.Has(2), x.Has(3)})
}
