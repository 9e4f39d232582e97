package admin_test

// Goal: a request whose body finds no room gets a status at which clients retry. Method: a body that fails as that of a busy server does.

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/assert"

	"github.com/boursemq/bourse/internal/httplimit"
)

func TestABodyWithoutRoomIsNotInvalid(t *testing.T) {
	f := newFixture(t)
	for _, path := range []string{"/publish", "/queues/q/jobs/1/signals/paid", "/definitions"} {
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(f.ctx, http.MethodPost, path, iotest.ErrReader(httplimit.ErrBusy)))
		assert.Equal(t, http.StatusServiceUnavailable, w.Code, "%s: %s", path, w.Body)
	}
}
