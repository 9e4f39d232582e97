package topology

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/tagged"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a topology has a newer version only if it needs one, and clients of earlier releases get what they can read.

func TestEachClientGetsWhatItCanRead(t *testing.T) {
	tagged.Concurrency(t)
	steps := []struct {
		client model.Known
		queue  model.Settings
	}{
		{model.Known{Through: engine.FeaturePlacement}, model.Settings{Name: "q"}},
		{model.Known{Through: engine.FeatureAMQP}, model.Settings{Name: "q", Note: "n"}},
		{model.Known{Through: engine.FeatureAMQPParity}, model.Settings{Name: "q", Note: "n", StrictLimits: true}},
		{model.Known{Through: engine.FeatureTenants}, model.Settings{Name: "q", Note: "n", StrictLimits: true, GroupMaxMessages: 7}},
		{tagged.All(), model.Settings{Name: "q", Note: "n", StrictLimits: true, GroupMaxMessages: 7, Concurrency: 3}},
	}
	// After an update, the settings of the first declaration still decide the version.
	cleared := func(before *Topology) *Topology {
		after, _, err := before.Update(model.Settings{Name: "q", MaxRetries: 1})
		require.NoError(t, err)
		return after
	}
	whole := declared(t, steps[len(steps)-1].queue)
	for i, step := range steps {
		want := declared(t, step.queue)
		for from, want := range map[*Topology]*Topology{whole: want, cleared(whole): cleared(want)} {
			encoded := from.AppendFor(nil, step.client)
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
