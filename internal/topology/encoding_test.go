package topology

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/tagged"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a topology has a newer version only if it needs one, and a client gets only the settings that it knows.

func TestEachClientGetsWhatItCanRead(t *testing.T) {
	older := tagged.All()
	tagged.Concurrency(t)
	// After an update, the settings of the first declaration still decide the version.
	cleared := func(before *Topology) *Topology {
		after, _, err := before.Update(model.Settings{Name: "q", MaxRetries: 1})
		require.NoError(t, err)
		return after
	}
	for i, q := range []model.Settings{
		{Name: "q"}, {Name: "q", Note: "n"}, {Name: "q", StrictLimits: true}, {Name: "q", GroupMaxMessages: 7}, {Name: "q", MaxCrashes: 3},
	} {
		want := declared(t, q)
		q.Concurrency = 3
		whole := declared(t, q)
		require.Equal(t, whole.AppendTo(nil), whole.AppendFor(nil, tagged.All()))
		for from, want := range map[*Topology]*Topology{whole: want, cleared(whole): cleared(want)} {
			encoded := from.AppendFor(nil, older)
			require.EqualValues(t, i+1, encoded[0])
			require.Equal(t, want.AppendTo(nil), encoded)
			back, err := Decode(encoded)
			require.NoError(t, err)
			require.Equal(t, want.QueuesOf("q"), back.QueuesOf("q"))
		}
	}
}

func TestAnUnknownTagIsNewerAndNotCorrupt(t *testing.T) {
	var encoded []byte
	t.Run("a newer release writes", func(t *testing.T) {
		tagged.Concurrency(t)
		encoded = declared(t, model.Settings{Name: "q", Concurrency: 3}).AppendTo(nil)
	})
	_, err := Decode(encoded)
	require.ErrorIs(t, err, engine.ErrForeignDir)
	require.NotErrorIs(t, err, wire.ErrMalformed)
}
