package api_test

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Goal: the same as in golden_test.go, for the leases of clients and the identity of a directory. Method: testdata/goldensessions is what a
// killed server left, with a consumer that was claimed and left, both in its checkpoint and in the log behind that. It was made by
//
//	go test -run TestGoldenSessions ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenSessionsDir = repositoryRoot + "/testdata/goldensessions/killed"

func goldenClaim(b *bourse.Broker, queue string, generation uint64) (backend.Leased, []model.TagState, error) {
	return backend.PartsOf(b).Backend.Claim(ctx, backend.Claim{
		Queue: queue, Options: backend.AttachOptions{Prefetch: 2}, Lease: goldenLease, Generation: generation, LastTag: 3,
		Tags: []uint64{1, 2, 3},
	}, backend.Signal(nil))
}

var goldenLease = model.ClientLease{Key: model.ClientKey{7}, Length: time.Minute}

func makeGoldenSessions(t *testing.T, to string) {
	dir := t.TempDir()
	b, _ := goldenBroker(t, dir)
	defer b.Close()
	server := backend.PartsOf(b).Backend
	server.Identity()
	for _, queue := range []string{"early", "late"} {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue}))
		_, err := server.AttachLeased(ctx, queue, backend.AttachOptions{Prefetch: 2}, goldenLease, backend.Signal(nil))
		require.NoError(t, err)
		for _, id := range []string{"held", "aborted"} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: id}))
		}
		require.NoError(t, b.Abort(ctx, queue, "aborted"))
		claimed, _, err := goldenClaim(b, queue, 1)
		require.NoError(t, err)
		claimed.Leave(false)
		if queue == "early" {
			require.NoError(t, b.Compact(ctx))
		}
	}
	copyDir(t, dir, to)
}

func TestGoldenSessions(t *testing.T) {
	if _, err := os.Stat(goldenSessionsDir); rewriting() && err != nil {
		makeGoldenSessions(t, goldenSessionsDir)
	}
	fresh, old := t.TempDir(), t.TempDir()
	makeGoldenSessions(t, fresh)
	copyDir(t, goldenSessionsDir, old)
	for _, dir := range []string{old, fresh} {
		b, _ := goldenBroker(t, dir)
		require.Len(t, backend.PartsOf(b).Backend.Identity().Earlier, 1)
		for _, queue := range []string{"early", "late"} {
			_, _, err := goldenClaim(b, queue, 1)
			require.Error(t, err, "that claim is not the latest")
			_, states, err := goldenClaim(b, queue, 2)
			require.NoError(t, err)
			require.Equal(t, []model.TagState{model.TagHeld, model.TagAborted, model.TagUndone}, states)
			require.Equal(t, 1, brokertest.Stats(t, b, queue).Unacked)
		}
		require.NoError(t, b.Close())
	}
}
