package health

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestEvidenceAgainstAWorker(t *testing.T) {
	const broken, other = model.ConsumerID(1), model.ConsumerID(2)
	for name, c := range map[string]struct {
		between, after func(w *Workers)
		blamed         bool
	}{
		"others complete its jobs": {blamed: true},
		"another has failed once":  {between: func(w *Workers) { w.NoteRecovery(1, other, 1) }, blamed: true},
		"an outage has ended":      {between: func(w *Workers) { w.NoteRecovery(1, other, ManyJobs) }},
		"a later outage has ended": {after: func(w *Workers) { w.NoteRecovery(1, other, ManyJobs) }, blamed: true},
		"it has recovered":         {after: func(w *Workers) { w.NoteRecovery(1, broken, 1) }},
		"it has gone":              {after: func(w *Workers) { w.NoteFailure(1+Recent, other, 9) }},
		"it goes on failing": {blamed: true, after: func(w *Workers) {
			w.NoteFailure(Recent, broken, 9)
			w.NoteFailure(1+Recent, broken, 10)
		}},
	} {
		var w Workers
		for number := range uint64(ManyJobs) {
			w.NoteFailure(1, broken, number)
			w.NoteFailure(1, broken, number)
		}
		if c.between != nil {
			c.between(&w)
		}
		for number := range uint64(ManyJobs) {
			require.False(t, w.OthersComplete(broken), name)
			w.NoteCompletion(number)
		}
		if c.after != nil {
			c.after(&w)
		}
		require.Equal(t, c.blamed, w.OthersComplete(broken), name)
	}
}

func TestEvidenceIsBounded(t *testing.T) {
	var w Workers
	for number := range uint64(1000) {
		w.NoteFailure(1, model.ConsumerID(number/50), number)
	}
	require.Len(t, w.failed, maxFailedJobs)
	require.False(t, w.HasMixedResults(1))
	w.NoteRecovery(1, 0, 1)
	require.Len(t, w.failed, maxFailedJobs-maxFailedJobsEach)
	require.Equal(t, []bool{true, false}, []bool{w.HasMixedResults(Recent), w.HasMixedResults(1 + Recent)})
}
