package topology

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: a topology has a newer version only if it needs one, and clients of earlier releases get what they can read.

func TestEncodingsWithoutTenants(t *testing.T) {
	plain, strict := model.Settings{Name: "q"}, model.Settings{Name: "q", MaxMessages: 1, StrictLimits: true}
	for version, d := range map[byte]model.Settings{topologyVersion: plain, topologyVersionParity: strict} {
		without := declared(t, d)
		require.Equal(t, version, without.AppendTo(nil)[0])
		require.Nil(t, without.AppendWithoutTenants(nil))

		d.GroupMaxMessages = 7
		with := declared(t, d)
		require.EqualValues(t, topologyVersionTenants, with.AppendTo(nil)[0])
		back, err := Decode(with.AppendTo(nil))
		require.NoError(t, err)
		def, _ := back.Queue("q")
		require.Equal(t, d.WithDefaults(), def.Settings)
		if version == topologyVersion {
			require.Equal(t, without.AppendTo(nil), with.AppendEarlier(nil))
			require.Nil(t, with.AppendWithoutTenants(nil))
		} else {
			require.Equal(t, without.AppendEarlier(nil), with.AppendEarlier(nil))
			require.Equal(t, without.AppendTo(nil), with.AppendWithoutTenants(nil))
		}
	}
}
