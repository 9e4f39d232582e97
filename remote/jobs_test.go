package remote_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// Goal: the features for jobs are the same through a connection. Method: the cases of package jobtest, whose calls alternate between the
// given brokers. Package replicate runs them on clients of three nodes, and the root's flag -remote runs the semantics tests.
func TestJobs(t *testing.T) {
	t.Run("two clients", func(t *testing.T) {
		address := remotetest.Serve(t, brokertest.Open(t, bourse.Options{Dir: t.TempDir()}), remote.ServerOptions{})
		jobtest.Run(t, remotetest.Dial(t, address), remotetest.Dial(t, address))
	})
	t.Run("a shared directory", func(t *testing.T) {
		dir := t.TempDir()
		jobtest.Run(t, share(t, dir), share(t, dir))
	})
	t.Run("served by a process that does not own the directory", func(t *testing.T) {
		dir := t.TempDir()
		share(t, dir)
		jobtest.Run(t, remotetest.Dial(t, remotetest.Serve(t, share(t, dir), remote.ServerOptions{})))
	})
}

// share opens dir until the end of the test.
func share(t *testing.T, dir string) *bourse.Broker {
	t.Helper()
	b, err := remote.Share(t.Context(), bourse.Options{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}
