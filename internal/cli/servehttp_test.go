package cli

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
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

// Package httplimit tests the limits. This test shows that the handlers of serve take part, on several ports.
func TestStalledScrapesAreEvicted(t *testing.T) {
	// With these queues, a response exceeds the buffer of the server, but is too small to replace its reservation.
	for path, queues := range map[string]int{"/metrics": 0, "/admin/queues": 30} {
		synctest.Test(t, func(t *testing.T) {
			b := brokertest.Open(t, bourse.Options{})
			for i := range queues {
				require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: strconv.Itoa(i)}))
			}
			var log screen
			ls := newListeners(slog.New(slog.NewTextHandler(&log, nil)))
			defer ls.close()
			mux := (&serveConfig{amqp: new(amqpConfig), definitions: new(definitionsConfig)}).routes(t.Context(), b, false)
			mux.Handle("/admin/", admin.Handler(b, admin.Options{BehindLogin: true}))
			for range 2 {
				pipes := remotetest.NewPipes()
				ls.startHTTP(mux, ls.limiter.Listen(pipes))
				for range 15 { // one port alone would stay below the limit
					socket, err := pipes.Dial(t.Context(), "", "")
					require.NoError(t, err)
					defer socket.Close()
					_, err = fmt.Fprintf(socket, "GET %s HTTP/1.1\r\nHost: broker\r\n\r\n", path)
					require.NoError(t, err)
				}
			}
			time.Sleep(5 * time.Second)
			require.Contains(t, log.String(), "an HTTP client has stalled", path)
		})
	}
}
