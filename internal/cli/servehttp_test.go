package cli

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/remotetest"
)

func TestFailedTLSHandshakesLogLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		site := newHTTPServer(slog.New(slog.NewTextHandler(&log, nil)))
		defer site.Close()
		pipes := remotetest.NewPipes()
		go site.Serve(tls.NewListener(pipes, &tls.Config{NextProtos: []string{"http/1.1"}})) // ends with Close; the bubble waits
		protocols := slices.Repeat([]string{strings.Repeat("x", 255)}, 20)
		for range 50 {
			socket, err := pipes.Dial(t.Context(), "", "")
			require.NoError(t, err)
			require.Error(t, tls.Client(socket, &tls.Config{ServerName: "broker", NextProtos: protocols}).Handshake())
			socket.Close()
			synctest.Wait()
		}
		require.Equal(t, 10, strings.Count(log.String(), "unsupported application protocols"))
		require.Less(t, log.Len(), 8<<10)
	})
}
