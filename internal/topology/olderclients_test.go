package topology

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/tagged"
)

// Goal: a declaration changes nothing that its client cannot see, or that it leaves open.

func TestAnOlderClientReconcilesWhatItSees(t *testing.T) {
	plain := route.Binding{Exchange: "delayed", Queue: "q"}
	variant := route.Binding{Exchange: "delayed", Queue: "q", Headers: route.Variant(map[string]any{"a": "b"}), Note: "n"}
	whole := declared(t, plain, variant,
		route.Exchange{Name: "delayed", Delayed: true}, route.Exchange{Name: "hash", Kind: route.ConsistentHash, HashHeader: "h"},
		model.Settings{Name: "q", StrictLimits: true, ZeroBytes: true, Overflow: model.DropHead},
		route.Binding{Exchange: "hash", Queue: "q", WeightFactor: 3}, route.Binding{Exchange: "hash", Queue: "q", Key: "other"})
	client := model.Known{Through: engine.FeatureAMQP}
	seen, err := Decode(whole.AppendFor(nil, client))
	require.NoError(t, err, "the only Note is that of a hidden binding")
	ds := []model.Declaration{seen.QueuesOf("q")[0].Settings}
	for d := range seen.Exchanges {
		ds = append(ds, d)
	}
	for d := range seen.Bindings {
		ds = append(ds, d)
	}
	require.NoError(t, whole.Missing(whole.Complete(client, ToFind, ds)))
	c := Reconciliation{Pruning: model.Pruning{On: true}}
	_, _, err = c.Apply(whole, whole.Complete(client, ToDeclare, ds), func() {})
	require.NoError(t, err)
	require.Empty(t, c.Differences)
	require.Equal(t, ds, New(Limits{}).Complete(client, ToDeclare, ds))

	ds = []model.Declaration{plain}
	whole, _, err = whole.Remove(ds)
	require.NoError(t, err)
	require.Equal(t, []model.Declaration{variant}, whole.Complete(client, ToFind, ds))
	require.Equal(t, []model.Declaration{plain, variant}, whole.Complete(client, ToDeclare, ds))
	_, err = Decode(whole.AppendFor(nil, client))
	require.NoError(t, err)
}

func TestAnOpenSettingMatchesAnotherInTheSameCall(t *testing.T) {
	tagged.Concurrency(t)
	with := func(n int) model.Settings { return model.Settings{Name: "q", Concurrency: n} }
	for _, c := range [][3]int{{tagged.JobQueue, 9, 9}, {9, tagged.JobQueue, 9}, {0, 9, 9}, {tagged.JobQueue, 0, tagged.JobQueue}} {
		once, err := New(Limits{}).Distinct([]model.Declaration{with(c[0]), with(c[1])})
		require.NoError(t, err)
		require.Equal(t, []model.Declaration{with(c[2])}, once)
	}
	_, err := New(Limits{}).Distinct([]model.Declaration{with(0), with(8), with(9)})
	require.ErrorIs(t, err, engine.ErrPrecondition)
}

func TestAnOlderClientSeesTheOriginalParkingQueue(t *testing.T) {
	before := declared(t, model.Settings{Name: "q"})
	after, _, err := before.Update(model.Settings{Name: model.ParkingQueue, MaxMessages: 5})
	require.NoError(t, err)
	client := model.Known{Through: engine.FeatureTenants}
	var other sync.WaitGroup // shows a write to the shared topology to the race detector
	other.Go(func() { after.AppendFor(nil, client) })
	require.Equal(t, before.AppendFor(nil, client), after.AppendFor(nil, client))
	other.Wait()
	encoded := after.AppendTo(nil)
	require.EqualValues(t, topologyVersionTagged, encoded[0], "an earlier release would report corruption")
	decoded, err := Decode(encoded)
	require.NoError(t, err)
	require.EqualValues(t, 5, decoded.QueuesOf(model.ParkingQueue)[0].MaxMessages)
}

func TestAnOlderClientSeesSchedulesWithoutSkipping(t *testing.T) {
	s := model.Schedule{Name: "s", Cron: "@daily", CatchUp: model.CatchUpOne}
	plain := declared(t, s)
	s.SkipIfUnfinished = true
	skipping := declared(t, s)
	require.Equal(t, plain.AppendTo(nil), skipping.AppendFor(nil, model.Known{Through: engine.FeatureTenants}))
	encoded := skipping.AppendTo(nil)
	require.EqualValues(t, topologyVersionTagged, encoded[0], "an earlier release would report corruption")
	decoded, err := Decode(encoded)
	require.NoError(t, err)
	def, _ := decoded.Schedule("s")
	require.Equal(t, s.WithDefaults(), def.Schedule)
}

func TestAnOlderClientKeepsTheSkippingOfASchedule(t *testing.T) {
	whole := declared(t, model.Schedule{Name: "s", Cron: "@daily", SkipIfUnfinished: true})
	client := model.Known{Through: engine.FeatureTenants}
	ds := []model.Declaration{model.Schedule{Name: "s", Cron: "@daily"}}
	for _, purpose := range []Purpose{ToDeclare, ToFind, ToUpdate} {
		require.NoError(t, whole.Missing(whole.Complete(client, purpose, ds)))
	}
	require.Equal(t, ds, whole.Complete(model.Known{Through: engine.FeatureTaggedState}, ToUpdate, ds))

	ds = []model.Declaration{model.Schedule{Name: "s", Cron: "@daily", CatchUp: model.CatchUpAll}}
	require.Equal(t, ds, whole.Complete(client, ToUpdate, ds), "the client could not set this policy otherwise")
}
