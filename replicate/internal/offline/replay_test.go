package offline

import (
	"testing"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// A deposed leader can have the longest log, but it lacks what its successor has confirmed.
func TestRecoveryPrefersTheLaterTerm(t *testing.T) {
	deposed, successor := &groupCopy{term: 2, index: 90}, &groupCopy{term: 3, index: 50}
	shorter := &groupCopy{term: 2, index: 89}
	testkit.Check(t).Equal("true false true", successor.ahead(deposed), deposed.ahead(successor), deposed.ahead(shorter))
}
