package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestPassedOnKeepsTheLatest(t *testing.T) {
	var p UnknownKinds
	const n = 3*maxPassedOn + 1
	for number := range uint64(n) {
		p.Add(number, 1, 7)
	}
	require.Equal(t, []bool{false, true, false}, []bool{p.Has(0, 1), p.Has(n-maxPassedOn, 1), p.Has(n-1, 2)})
	for number := range uint64(n) {
		p.Remove(number)
	}
	require.Zero(t, p)
}

func TestOnlyALastingFaultIsAProblem(t *testing.T) {
	var k Tracker
	const start, step = model.Instant(time.Hour), model.Instant(10 * time.Second)
	for now := start; now <= start+Lasting; now += step {
		k.NoteFailure(now, uint64(now), true, "down")
		require.Equal(t, now == start+Lasting, k.Current(now, false).FailingSince(now) == start)
	}
	require.NotNil(t, k.Current(start+Lasting+Recent, true))
	require.Nil(t, k.Current(start+Lasting+Recent, false))
}

// A restart counts as a failure, so that one ack does not end a fault whose jobs have failed long before.
func TestInferredFaultOutlastsTheFirstSuccess(t *testing.T) {
	var k Tracker
	const since, restart = model.Instant(time.Hour), model.Instant(3 * time.Hour)
	troubles := k.Touch(restart)
	troubles.Infer("down", since)
	k.CountSuccess(restart+1, 1, true)
	require.Equal(t, since, troubles.FailingSince(restart+2))
	require.Zero(t, troubles.FailingSince(restart+RoundLength))
}
