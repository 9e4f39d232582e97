package problems

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse/engine"
)

func TestProblemKindsAreListed(t *testing.T) {
	for _, kind := range []Kind{
		Unreachable, Certificate, OtherCluster, OtherMembers, DuplicateNode, Rejoining,
		StaleData, DiskFull, OldRelease, AtRisk, NoMajority,
	} {
		if !slices.Contains(engine.ProblemKinds(), string(kind)) || !kind.Valid() {
			t.Errorf("%s would have no alert", kind)
		}
	}
}
