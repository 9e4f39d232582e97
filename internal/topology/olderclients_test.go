package topology

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/tagged"
)

// Goal: a declaration changes nothing that it leaves open, and tagged state survives its encoding.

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

func TestAnUpdatedParkingQueueIsEncoded(t *testing.T) {
	before := declared(t, model.Settings{Name: "q"})
	after, _, err := before.Update(model.Settings{Name: model.ParkingQueue, MaxMessages: 5})
	require.NoError(t, err)
	encoded := after.AppendTo(nil)
	require.EqualValues(t, topologyVersionTagged, encoded[0])
	decoded, err := Decode(encoded)
	require.NoError(t, err)
	require.EqualValues(t, 5, decoded.QueuesOf(model.ParkingQueue)[0].MaxMessages)
}

func TestTheSkippingOfAScheduleIsEncoded(t *testing.T) {
	s := model.Schedule{Name: "s", Cron: "@daily", CatchUp: model.CatchUpOne}
	s.SkipIfUnfinished = true
	skipping := declared(t, s)
	encoded := skipping.AppendTo(nil)
	require.EqualValues(t, topologyVersionTagged, encoded[0])
	decoded, err := Decode(encoded)
	require.NoError(t, err)
	def, _ := decoded.Schedule("s")
	require.Equal(t, s.WithDefaults(), def.Schedule)
}
