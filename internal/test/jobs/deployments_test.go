package jobs

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	m.Run()
}

// Goal: the features for jobs are the same wherever the queues are. Method: the cases of package jobtest, whose calls alternate between the
// given brokers. Package replicate runs them on three nodes, and on their clients.
func TestJobs(t *testing.T) {
	testenv.InBubble(t, "on a simulated disk", func(t *testing.T) { jobtest.RunInBubble(t, 1, onSimulatedDisk(t)) })
	testenv.InBubble(t, "in memory", func(t *testing.T) { jobtest.RunInBubble(t, 8, brokertest.Open(t, bourse.Options{})) })
	testenv.InBubble(t, "two clients", func(t *testing.T) {
		dial := remotetest.ServeOnPipes(t, onSimulatedDisk(t))
		jobtest.RunInBubble(t, 8, dial(), dial())
	})

	// Sharing needs real files and sockets.
	t.Run("a shared directory", func(t *testing.T) {
		dir := t.TempDir()
		jobtest.Run(t, 64, share(t, dir), share(t, dir))
	})
	t.Run("served by a process that does not own the directory", func(t *testing.T) {
		dir := t.TempDir()
		share(t, dir)
		jobtest.Run(t, 128, remotetest.Dial(t, remotetest.Serve(t, share(t, dir), remote.ServerOptions{})))
	})
}

func onSimulatedDisk(t *testing.T) *bourse.Broker {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: &storage.MemFS{Volatile: true}})
	require.NoError(t, err)
	return brokertest.Open(t, bourse.Options{Engine: e})
}

// share opens dir until the end of the test.
func share(t *testing.T, dir string) *bourse.Broker {
	t.Helper()
	b, err := remote.Share(t.Context(), bourse.Options{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}
