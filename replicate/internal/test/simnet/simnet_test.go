package simnet

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: the network behaves as the tests of clusters assume. Method: one connection in virtual time.

type pair struct {
	*Network
	a, b           *Host
	client, server net.Conn
}

func withPair(t *testing.T, f func(t *testing.T, p pair)) {
	synctest.Test(t, func(t *testing.T) {
		p := pair{Network: New()}
		p.a = p.Host(netip.MustParseAddr("10.0.0.1"))
		p.b = p.Host(netip.MustParseAddr("10.0.0.2"))
		p.SetName("b", p.b.IP())
		l, err := p.b.Listen("tcp", ":1")
		require.NoError(t, err)
		p.client, err = p.a.Dial(t.Context(), "b:1")
		require.NoError(t, err)
		p.server, err = l.Accept()
		require.NoError(t, err)
		_, err = p.client.Write([]byte("hello"))
		require.NoError(t, err)
		f(t, p)
	})
}

func TestACutHoldsBytesBack(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		p.Cut(p.a.IP(), p.b.IP())
		require.NoError(t, p.server.SetReadDeadline(time.Now().Add(time.Minute)))
		_, err := p.server.Read(make([]byte, 5))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = p.a.Dial(ctx, "b:1")
		require.ErrorIs(t, err, context.DeadlineExceeded)

		require.NoError(t, p.client.Close())
		require.NoError(t, p.server.SetReadDeadline(time.Time{}))
		time.AfterFunc(time.Minute, p.Heal)
		got, err := io.ReadAll(p.server)
		require.NoError(t, err)
		require.Equal(t, "hello", string(got))
	})
}

func TestKillClosesPortsAndConnections(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		p.b.Kill()
		_, err := p.client.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
		_, err = p.a.Dial(t.Context(), "b:1")
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
		_, err = p.Host(p.b.IP()).Listen("tcp", "b:1")
		require.NoError(t, err)
	})
}

func TestResetDiscardsBytes(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		p.Reset(p.a.IP())
		_, err := p.server.Read(make([]byte, 5))
		require.ErrorIs(t, err, syscall.ECONNRESET)
	})
}
