package machine

import (
	"testing"

	"github.com/boursemq/bourse/internal/test/treetest"
)

func TestPackedTreesKeepAllFields(t *testing.T) {
	treetest.RequireAllFieldsKept(t, newDelayed())
	treetest.RequireAllFieldsKept(t, newBackoffs())
	treetest.RequireAllFieldsKept(t, newNumbers())
	treetest.RequireAllFieldsKept(t, newOptionals())
	treetest.RequireAllFieldsKept(t, newExpiring())
}
