package machine

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/treetest"
)

func TestPackedTreesKeepAllFields(t *testing.T) {
	treetest.RequireAllFieldsKept(t, newDelayed())
	treetest.RequireAllFieldsKept(t, newBackoffs())
	treetest.RequireAllFieldsKept(t, newNumbers())
	treetest.RequireAllFieldsKept(t, newOptionals())
	treetest.RequireAllFieldsKept(t, newExpiring())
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
