package replicatetest

// Goal: a cluster is ready when New or Restart returns, keeps its data and its ports while nodes are stopped, and leaves nothing behind.
// Method: real clusters, in parallel.

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

func TestAllNodesStopAndRestart(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n, " nodes"), func(t *testing.T) {
			t.Parallel()
			var c *Cluster
			t.Cleanup(func() { // it runs after the cleanups of New
				for i, stopped := range c.nodes {
					require.False(t, c.Broker(i).Health().Live)
					require.NoDirExists(t, stopped.config.Dir)
				}
			})
			c = New(t, n, bourse.Options{MaxBodyBytes: 10})
			requireReady := func() {
				for i := range n {
					require.Empty(t, c.Broker(i).Health().WhyNotReady)
					err := c.Broker(i).Publish(t.Context(), bourse.Message{RoutingKey: "mail", Body: make([]byte, 11)})
					require.ErrorContains(t, err, "Body", "the options apply")
				}
			}
			requireReady()
			require.NoError(t, c.Broker(0).Declare(t.Context(), bourse.Queue{Name: "mail"}))
			require.NoError(t, c.Broker(0).Publish(t.Context(), bourse.Message{RoutingKey: "mail", Body: []byte("kept")}))
			c.Restart(0) // while it runs

			c.stopAll()
			require.ErrorIs(t, c.Broker(0).Publish(t.Context(), bourse.Message{RoutingKey: "mail"}), bourse.ErrClosed)
			for i := range n {
				c.Restart(i)
			}
			requireReady()
			d, err := c.Broker(n-1).Get(t.Context(), "mail")
			require.NoError(t, err)
			require.Equal(t, "kept", string(d.Body))
		})
	}
}

func TestPortOfAStoppedNodeIsKeptAndRefuses(t *testing.T) {
	ps := new(ports)
	defer ps.close()
	address, err := ps.open()
	require.NoError(t, err)
	for range 2 {
		_, err := net.Listen("tcp", address)
		require.Error(t, err, "another test takes the port")
		_, err = ps.dial(t.Context(), "another node", address)
		require.ErrorIs(t, err, syscall.ECONNREFUSED)

		l, err := ps.listen("tcp", address)
		require.NoError(t, err)
		dialed, err := ps.dial(t.Context(), "another node", address)
		require.NoError(t, err)
		accepted, err := l.Accept()
		require.NoError(t, err)
		require.Equal(t, dialed.LocalAddr().String(), accepted.RemoteAddr().String())
		dialed.Close()
		accepted.Close()
		l.Close()
		_, err = l.Accept()
		require.ErrorIs(t, err, net.ErrClosed)
	}
}

// failureRecorder is a test whose failure is expected.
type failureRecorder struct {
	testing.TB
	message string
}

func (r *failureRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (r *failureRecorder) Errorf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
}

func TestFailedNodeFailsOnlyItsTest(t *testing.T) {
	t.Parallel()
	recorder := &failureRecorder{TB: t}
	t.Cleanup(func() { require.Contains(t, recorder.message, "node-0 has failed") })
	failing := New(recorder, 1, bourse.Options{}).nodes[0]
	require.NoError(t, os.Remove(filepath.Join(failing.config.Dir, datadir.IdentityFile)))
	testkit.Until(t, "the node has failed", func() bool { return failing.failure.Load() != nil })
}

func TestBadArgumentsEndTheTest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		n    int
		opts bourse.Options
		want string
	}{
		{0, bourse.Options{}, "1 to 7 nodes, not 0"},
		{8, bourse.Options{}, "1 to 7 nodes, not 8"},
		{3, bourse.Options{Dir: "data"}, "Options.Dir"},
		{3, bourse.Options{MemoryLimit: 1}, "MemoryLimit"},
	} {
		recorder, ended := &failureRecorder{TB: t}, make(chan struct{})
		go func() { // ends with Fatalf; waited for below
			defer close(ended)
			New(recorder, c.n, c.opts)
		}()
		<-ended
		require.Contains(t, recorder.message, c.want)
	}
}
