package ledger

// Goal: an attach or detach does not visit the other consumers. Method: they are replaced by nil, so that a scan panics. That the index
// agrees with a scan is an invariant, which the tests of package machine check.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestAttachAndDetachVisitFewConsumers(t *testing.T) {
	const n = 1024
	var r ConsumerSet
	for id := range model.ConsumerID(n) {
		r.Attach(Attachment{ID: id, Prefetch: 1, Priority: int32(id % 2), Standby: true})
		r.BeginLease(r.Find(id), model.ClientLease{Key: model.ClientKey{byte(id), byte(id >> 8)}, Length: time.Second}, 0)
	}
	r.Check()
	before := r.all
	for i := range n - 1 {
		if i&(i-1) != 0 { // a binary search for the oldest visits the powers of two
			r.all[i] = nil
		}
	}

	require.Equal(t, n, r.Subscribed())
	require.False(t, r.ConflictsWithExclusive(false))
	require.Nil(t, r.WithKey(model.ClientKey{0, 0, 1}))
	require.Same(t, r.Find(1), r.Candidate())
	leaver := r.Find(1)
	r.BeginDetach(leaver, false)
	require.Equal(t, []*Consumer{leaver}, r.AllRequeueing())
	require.Nil(t, r.WithKey(model.ClientKey{1}))
	r.FinishRequeue(leaver)
	require.Equal(t, n-1, r.Subscribed())
	require.Same(t, &before[n-1], &r.all[n-2], "the later consumers have moved")
	r.Attach(Attachment{ID: n, Prefetch: 1})
	require.Equal(t, n, r.Subscribed())
}
