package admin_test

// Goal: a request whose body finds no room gets a status at which clients retry. Method: a body that fails as that of a busy server does.

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/server/httplimit"
	"github.com/boursemq/bourse/internal/test/remotetest"
)

func TestABodyWithoutRoomIsNotInvalid(t *testing.T) {
	f := newFixture(t)
	for _, path := range []string{"/publish", "/queues/q/jobs/1/signals/paid", "/definitions"} {
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(f.ctx, http.MethodPost, path, iotest.ErrReader(httplimit.ErrBusy)))
		assert.Equal(t, http.StatusServiceUnavailable, w.Code, "%s: %s", path, w.Body)
	}
}

// connectionWithoutRoom returns the context of a connection, while another one holds all the room for responses.
func connectionWithoutRoom(f *fixture) context.Context {
	pipes := remotetest.NewPipes()
	listener := httplimit.New(slog.New(slog.DiscardHandler)).Listen(pipes)
	server := &http.Server{Handler: f.h}
	httplimit.Apply(server)
	connect := func() context.Context {
		go pipes.Dial(f.ctx, "", "") // ends with Accept; the bubble waits
		socket, err := listener.Accept()
		require.NoError(f.t, err)
		return server.ConnContext(f.ctx, socket)
	}
	require.NoError(f.t, httplimit.Reserve(connect(), 1000))
	return connect()
}

func TestAPollWithoutAWaitNeedsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		impatient, cancel := context.WithCancel(connectionWithoutRoom(f))
		cancel()
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(impatient, http.MethodGet, "/flows/f?wait_ms=0", nil))
		assert.Contains(t, w.Body.String(), httplimit.ErrBusy.Error())
	})
}

func TestALongPollNeedsRoomAfterItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}})
		require.NoError(t, f.b.Publish(f.ctx, bourse.Message{RoutingKey: "q", ID: "a"}))
		d, err := f.b.Get(f.ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.AckSync(f.ctx))

		impatient, cancel := context.WithTimeout(connectionWithoutRoom(f), 100*time.Millisecond)
		defer cancel()
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(impatient, http.MethodGet, "/queues/q/jobs/a?wait_ms=30s", nil))
		assert.Contains(t, w.Body.String(), httplimit.ErrBusy.Error())
	})
}
