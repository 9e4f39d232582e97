package offsite_test

// Goal: clients go on across a deploy that loses nothing, and a shared directory keeps one chain. Method: real sockets in temporary
// directories.

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// socketDir returns a directory whose path is short enough for a socket.
func socketDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "offsite")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func serve(t *testing.T, b *bourse.Broker, socket string) {
	srv, err := remote.NewServer(b, remote.ServerOptions{})
	require.NoError(t, err)
	l, err := net.Listen("unix", socket)
	require.NoError(t, err)
	backend.PartsOf(b).BeforeClose(func() { _ = l.Close() })
	go func() { _ = srv.Serve(l) }()
}

func TestClientsGoOnOnlyAfterARestoreThatLosesNothing(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	for _, wait := range []bool{false, true} {
		bucket, socket := buckettest.New(), filepath.Join(socketDir(t), "s")
		b := open(t, onDisk(t.TempDir(), bucket, wait))
		serve(t, b, socket)
		client, err := remote.Dial(t.Context(), "unix:"+socket, remote.Options{})
		require.NoError(t, err)
		enqueue(t, client, "a", "b")
		require.Equal(t, !wait, backend.PartsOf(client).Backend.Identity().UploadsLater)
		stats, err := client.StatsContext(t.Context())
		require.NoError(t, err)
		require.Equal(t, "ok", stats.Offsite.State)

		for _, m := range browse(t, client) {
			if wait { // Nothing more reaches the bucket, as after kill -9.
				bucket = bucket.Copy()
			}
			require.NoError(t, b.Close())
			b = open(t, onDisk(t.TempDir(), bucket, wait))
			serve(t, b, socket)
			enqueue(t, client, "after "+m.ID)
			require.NoError(t, client.Cancel(t.Context(), m.Locator))
			require.Empty(t, client.Health().BrokerChanged)
		}

		require.NoError(t, b.Close())
		dir := t.TempDir()
		require.NoError(t, bourse.RestoreBucket(t.Context(), dir, bucket, time.Now()))
		serve(t, open(t, bourse.Options{Dir: dir}), socket)
		enqueue(t, client, "after a restore to a time")
		require.NotEmpty(t, client.Health().BrokerChanged)
		require.NoError(t, client.Close())
	}
}

func share(t *testing.T, opts bourse.Options) *bourse.Broker {
	b, err := remote.Share(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: queue}))
	return b
}

func TestATakeoverOfASharedDirectoryContinuesTheChain(t *testing.T) {
	for _, wait := range []bool{false, true} {
		bucket, dir := buckettest.New(), socketDir(t)
		owner := share(t, onDisk(dir, bucket, wait))
		second := bucket.Connect()
		joined := share(t, onDisk(dir, second, wait))
		enqueue(t, joined, "a")
		require.Empty(t, second.TakeRequests())
		require.NoError(t, owner.Close())
		enqueue(t, joined, "b")
		require.NoError(t, joined.Close())
		require.Empty(t, bucket.Names("base/"))
		require.Equal(t, []string{"a", "b"}, jobsAtANewStart(t, bucket))
	}
}

func TestATakeoverOfASharedDirectoryDisplacesNoSuccessor(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	bucket, dir := buckettest.New(), socketDir(t)
	owner := share(t, onDisk(dir, bucket, true))
	joined := share(t, onDisk(dir, bucket, true))
	successor := open(t, withoutLease(inMemory(&storage.MemFS{}, bucket, true))) // Package deploys has one with a lease.
	require.ErrorIs(t, owner.Close(), bourse.ErrStorage)
	_, err := joined.Enqueue(t.Context(), queue, bourse.Message{})
	require.ErrorContains(t, err, "another broker has taken over")
	enqueue(t, successor, "a")
}
