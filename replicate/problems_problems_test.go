package replicate

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse/engine"
)

func TestProblemKindsAreListed(t *testing.T) {
	for _, kind := range []problemKind{
		problemUnreachable, problemCertificate, problemOtherCluster, problemOtherMembers, problemDuplicateNode, problemRejoining,
		problemStaleData, problemDiskFull, problemOldRelease, problemAtRisk, problemNoMajority,
	} {
		if !slices.Contains(engine.ProblemKinds(), string(kind)) || !kind.wellFormed() {
			t.Errorf("%s would have no alert", kind)
		}
	}
}
