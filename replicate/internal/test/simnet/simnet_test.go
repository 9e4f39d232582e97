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

func TestALargeWriteWaitsForItsRetransmission(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		start := time.Now()
		p.DropLarge(p.a.IP(), p.b.IP())
		for _, size := range []int{MaxSmallBytes, MaxSmallBytes + 1, 1} {
			_, err := p.client.Write(make([]byte, size))
			require.NoError(t, err)
		}
		require.NoError(t, p.client.Close())
		require.NoError(t, p.server.SetReadDeadline(start.Add(time.Minute)))
		got, err := io.ReadAll(p.server)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Len(t, got, len("hello")+MaxSmallBytes)

		p.Heal()
		require.NoError(t, p.server.SetReadDeadline(time.Time{}))
		got, err = io.ReadAll(p.server)
		require.NoError(t, err)
		require.Len(t, got, MaxSmallBytes+2)
		require.Equal(t, 511*minRetransmission+Latency, time.Since(start))
	})
}

func TestALostConnectionIsSilentForGood(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		_, err := p.a.Dial(t.Context(), "b:1")
		require.NoError(t, err)
		require.Empty(t, p.Connections(p.b.IP(), p.a.IP()))
		open := p.Connections(p.a.IP(), p.b.IP())
		require.Len(t, open, 2)
		require.EqualValues(t, len("hello"), open[0].Bytes())

		open[0].Lose()
		p.Heal()
		require.NoError(t, p.server.Close())
		_, err = p.client.Write([]byte("anybody?"))
		require.NoError(t, err)
		require.NoError(t, p.client.SetReadDeadline(time.Now().Add(time.Hour)))
		_, err = p.client.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, open, p.Connections(p.a.IP(), p.b.IP()))
		require.NoError(t, p.client.Close())
		require.Equal(t, open[1:], p.Connections(p.a.IP(), p.b.IP()))
	})
}
