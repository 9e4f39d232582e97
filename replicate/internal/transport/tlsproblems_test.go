package transport

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/mtls"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

func TestCertificateProblemEndsWhenTheRefusingMemberIsRemoved(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		c := newTrioConfig(t)
		c.shareSecret()
		tr, _ := rawTransport(t, c.cfgs[0])
		tr.noteHandshake(3, &mtls.Refusal{Ours: true, Text: "an unknown CA"}, nil)
		tr.reviewCredentials()
		require.Len(t, tr.env.Problems.All(), 1)

		left := map[uint64]string{1: c.cfgs[0].RaftAddress, 2: c.cfgs[1].RaftAddress}
		tr.ChangeMembers(func(relink func()) {
			tr.env.Cluster.SetTable(membership.First(9, left, left, 2))
			relink()
		})
		tr.reviewCredentials()
		require.Empty(t, tr.env.Problems.All())
	})
}
