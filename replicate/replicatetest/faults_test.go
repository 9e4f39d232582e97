package replicatetest

// Goal: Kill is a crash, a cut is silent, and a misuse says what is wrong. Method: real clusters in parallel, and bare ports for the
// silence. guide_test.go has the cases that wait for a lease.

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// A node that is alone could commit whatever it still proposed.
func TestHandlerKillsItsNode(t *testing.T) {
	t.Parallel()
	c, ctx := New(t, 1, bourse.Options{}), t.Context()
	require.NoError(t, c.Broker(0).Declare(ctx, bourse.Queue{Name: "mail"}))
	require.NoError(t, c.Broker(0).Publish(ctx, bourse.Message{RoutingKey: "mail"}))
	killAndSucceed := func(context.Context, *bourse.Delivery) error {
		c.Kill(0)
		return nil
	}
	require.ErrorIs(t, c.Broker(0).Work(ctx, "mail", killAndSucceed, bourse.WorkOptions{}), bourse.ErrStorage)
	require.ErrorIs(t, c.Broker(0).Publish(ctx, bourse.Message{RoutingKey: "mail"}), bourse.ErrStorage)

	c.Restart(0)
	sub, err := c.Broker(0).Subscribe(ctx, "mail", bourse.SubscribeOptions{})
	require.NoError(t, err)
	d, err := sub.Next(ctx)
	require.NoError(t, err)
	require.Equal(t, []int{2, 1}, []int{d.Deliveries, d.Failures})
}

func TestKilledNodeKeepsNoAckAndStaysCutOff(t *testing.T) {
	t.Parallel()
	c, ctx := New(t, 3, bourse.Options{}), t.Context()
	require.NoError(t, c.Broker(0).Declare(ctx, bourse.Queue{Name: "mail"}))
	require.NoError(t, c.Broker(0).Publish(ctx, bourse.Message{RoutingKey: "mail"}))
	sub, err := c.Broker(0).Subscribe(ctx, "mail", bourse.SubscribeOptions{})
	require.NoError(t, err)
	d, err := sub.Next(ctx)
	require.NoError(t, err)
	c.Cut(0)
	require.NoError(t, d.Ack())
	c.Kill(0)
	require.NoFileExists(t, filepath.Join(c.nodes[0].config.Dir, datadir.SettlementsFile))

	c.Restart(0)
	require.NoError(t, c.Broker(1).Publish(ctx, bourse.Message{RoutingKey: "mail"}))
	require.False(t, c.Broker(0).Health().Ready)
	c.Heal(0)
	for i := range c.nodes {
		require.NoError(t, c.Broker(i).Publish(ctx, bourse.Message{RoutingKey: "mail"}))
	}
}

func TestCutIsSilentInBothDirections(t *testing.T) {
	t.Parallel()
	for cutOff := range 2 { // the node that dials, and the one that listens
		ps := new(ports)
		defer ps.close()
		var nodes []string
		for range 2 {
			address, err := ps.open()
			require.NoError(t, err)
			nodes = append(nodes, address)
		}
		l, err := ps.listen("tcp", nodes[1])
		require.NoError(t, err)
		connect := func() (dialled, accepted net.Conn) {
			dialled, err := ps.dial(t.Context(), nodes[0], nodes[1])
			require.NoError(t, err)
			accepted, err = l.Accept()
			require.NoError(t, err)
			return dialled, accepted
		}
		dialledFirst, acceptedFirst := connect()
		dialledSecond, acceptedSecond := connect()
		ps.cuts.cut(nodes[cutOff])

		for closed, other := range map[net.Conn]net.Conn{dialledFirst: acceptedFirst, acceptedSecond: dialledSecond} {
			_, err = closed.Write([]byte("lost"))
			require.NoError(t, err)
			require.NoError(t, closed.Close())
			require.NoError(t, other.SetReadDeadline(time.Now().Add(pollInterval)))
			_, err = other.Read(make([]byte, 1))
			require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		}
		brief, cancel := context.WithTimeout(t.Context(), pollInterval)
		defer cancel()
		_, err = ps.dial(brief, nodes[1], nodes[0])
		require.ErrorIs(t, err, context.DeadlineExceeded, "even a closed port must not refuse")

		ps.cuts.heal(nodes[cutOff])
		require.Empty(t, ps.cuts.links, "a stream with a gap must not go on")
		dialled, accepted := connect()
		_, err = dialled.Write([]byte("arrives"))
		require.NoError(t, err)
		require.NoError(t, dialled.Close())
		got, err := io.ReadAll(accepted)
		require.NoError(t, err)
		require.Equal(t, "arrives", string(got))
	}
}

func TestMisuseEndsTheTest(t *testing.T) {
	t.Parallel()
	recorder := &failureRecorder{TB: t}
	requireFatal := func(want string, call func(int), node int) {
		t.Helper()
		recorder.message = ""
		ended := make(chan struct{})
		go func() { // ends with Fatalf; waited for below
			defer close(ended)
			call(node)
		}()
		<-ended
		require.Contains(t, recorder.message, want)
	}
	alone := New(recorder, 1, bourse.Options{})
	for _, call := range []func(int){alone.Kill, alone.Cut, alone.Heal, alone.Stop, alone.Restart} {
		requireFatal("from 0 to 0, so 1 is none of them", call, 1)
		requireFatal("-1 is none of them", call, -1)
	}
	requireFatal("Cut(0): the cluster has no other node", alone.Cut, 0)
	requireFatal("Heal(0): the node is not cut off", alone.Heal, 0)
	alone.Stop(0)
	requireFatal("Kill(0): the node is not running", alone.Kill, 0)

	pair := New(recorder, 2, bourse.Options{})
	pair.Cut(1)
	requireFatal("Cut(1): the node is cut off already", pair.Cut, 1)
	pair.Kill(1)
	requireFatal("Kill(1): the node is not running", pair.Kill, 1)
}
