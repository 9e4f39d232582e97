package status

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/treetest"
)

func TestPackedTreesKeepAllFields(t *testing.T) {
	treetest.RequireAllFieldsKept(t, newTrackedKeys())
	treetest.RequireAllFieldsKept(t, newTracked())
	treetest.RequireAllFieldsKept(t, newLastErrors())
}

func TestALastErrorKeepsItsText(t *testing.T) {
	part := rapid.StringOfN(rapid.RuneFrom([]rune("abä\x00")), 0, -1, model.MaxNoteBytes/3)
	rapid.Check(t, func(t *rapid.T) {
		prefix, suffix := part.Draw(t, "prefix"), part.Draw(t, "suffix")
		text := prefix + part.Draw(t, "own") + suffix
		require.Equal(t, text, newLastError(1, text, prefix+part.Draw(t, "other")+suffix).text())
	})
}

func TestOutcomesAreForgottenByAgeOrSize(t *testing.T) {
	limits := model.StatusMemory{Window: 10, MaxBytes: model.OutcomeBytes}
	s := New(limits)
	for i := range uint64(2) {
		s.Remember(Outcome{Key: model.IDKey{Low: i + 1}, At: 1, Fate: model.FateDone})
	}
	key, early, found := s.NextToForget(&limits, 2)
	require.True(t, early && found)
	s.Forget(key)
	s.Check(limits.MaxBytes, false)
	_, _, found = s.NextToForget(&limits, 10)
	require.False(t, found)
	key, early, found = s.NextToForget(&limits, 11)
	require.Equal(t, []any{model.IDKey{Low: 2}, false, true}, []any{key, early, found})
}
