package remote_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// A publish that is made without a session is sent long after its call has returned.
func TestPublishAsyncWithoutASessionKeepsItsMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far := brokertest.Open(t, bourse.Options{InMemory: true}, bourse.Queue{Name: "q"})
		server, err := remote.NewServer(far, remote.ServerOptions{Secret: remotetest.Secret})
		require.NoError(t, err)
		pipes, allowed, conns := remotetest.NewPipes(), make(chan struct{}, 1), make(chan net.Conn, 100)
		go server.Serve(pipes) // ends with far
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			select {
			case <-allowed:
			default:
				return nil, errors.New("unreachable")
			}
			conn, err := pipes.Dial(ctx, network, address)
			conns <- conn
			return conn, err
		}
		allowed <- struct{}{}
		near, err := remote.Dial(t.Context(), "pipes:1", remote.Options{Token: remotetest.Token(t, "test"), Dialer: dial})
		require.NoError(t, err)
		defer near.Close()
		require.NoError(t, (<-conns).Close())
		brokertest.Elapse(5 * time.Minute) // the session ends

		sizes, buffer := []int{10, 1000, 1000, 300, 2 << 20}, make([]byte, 2<<20)
		var last *bourse.Confirm
		for i, size := range sizes {
			copy(buffer, bytes.Repeat([]byte{byte('a' + i)}, size))
			last = near.PublishAsync(t.Context(), bourse.Message{RoutingKey: "q", Body: buffer[:size], Properties: buffer[:1]})
		}
		clear(buffer)
		close(allowed)
		require.NoError(t, last.Wait(t.Context()))
		for i, size := range sizes {
			d, err := far.Get(t.Context(), "q")
			require.NoError(t, err)
			require.True(t, bytes.Equal(bytes.Repeat([]byte{byte('a' + i)}, size), d.Body), "message %d", i)
			require.Equal(t, []byte{byte('a' + i)}, d.Properties)
		}
	})
}
