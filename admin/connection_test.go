package admin_test

// Goal: the handlers work on a broker from remote.Dial, make a bounded number of round trips, and never present a server that they cannot
// reach as an empty broker. Method: a real client, whose connection the test counts, stalls or takes away.

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/remote"
)

// dialled returns a fixture whose broker is a client of f's.
func (f *fixture) dialled(opts remote.ServerOptions) *fixture {
	opts.Lease = testenv.Limit
	b, err := remote.Dial(f.ctx, remotetest.Serve(f.t, f.b, opts), remote.Options{Token: remotetest.Token(f.t, "web"), Clock: f.clock})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, b.Close()) })
	return f.on(b)
}

func (f *fixture) on(b *bourse.Broker) *fixture {
	near := *f
	near.h = admin.Handler(b, admin.Options{BehindLogin: true})
	near.b = b
	return &near
}

func get(h http.Handler, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

// withoutRefs removes the refs of the messages in a response. Those of a client also name its broker.
func withoutRefs(response object) object {
	messages, _ := response["messages"].([]any)
	for _, m := range messages {
		if fields, ok := m.(map[string]any); ok {
			delete(fields, "ref")
		}
	}
	return response
}

func TestThroughConnection(t *testing.T) {
	far := tourFixture(t)
	near := far.dialled(remote.ServerOptions{})
	for _, line := range []string{"GET /queues/dead/messages", "GET /queues/later/summary", "GET /definitions", "GET /exchanges"} {
		assert.Equal(t, withoutRefs(far.ok(line)), withoutRefs(near.ok(line)), line)
	}
	near.ok("GET /overview").has(t, `{"queues":4,"clients":1,"dead_letters":2,"messages.delayed":3,"problems.0.kind":"dead_letters"}`)
	admintest.Scrape(t, admin.Metrics(near.b)).Has(t, map[string]float64{`queue_messages_ready{queue="dead"}`: 2, "clients": 1})

	cursor := near.ok("GET /queues/jobs/arrivals").text("next")
	for _, line := range tour {
		near.ok(line)
	}
	assert.Equal(t, "m0 m1", far.ids("jobs", ""), "replayed")
	assert.Equal(t, "m0 m1", near.ok("GET /queues/jobs/arrivals?after="+cursor).column("messages", "message_id"))
	near.fails("not_found", "", "GET /queues/q")

	require.NoError(t, near.b.Close())
	near.fails("closed", "", "GET /overview")
}

func TestDeniedThroughConnection(t *testing.T) {
	near := tourFixture(t).dialled(remote.ServerOptions{Authorize: func(a remote.Access) bool { return a.Action == remote.Connect }})
	near.ok("GET /overview")
	near.ok("GET /clients").has(t, `{"total":0}`)
	for _, line := range []string{"GET /queues/dead/messages", "POST /queues/jobs/messages {}", "PUT /queues/q", "DELETE /clients/x"} {
		near.fails("denied", "", line)
	}
}

// spy is the backend of a client. It counts the calls that describe queues, and can fail Purge.
type spy struct {
	backend.Backend
	backend.Connection
	calls      atomic.Int64
	purge      error
	noActivity bool
}

func (f *fixture) spied() (*fixture, *spy) {
	parts := backend.PartsOf(f.b)
	s := &spy{Backend: parts.Backend, Connection: parts.Backend.(backend.Connection)}
	return f.on(backend.NewBroker(s, parts.Clock, parts.Log).(*bourse.Broker)), s
}

func (s *spy) Purge(context.Context, string) (int, error) { return 0, s.purge }

func (s *spy) Stats(ctx context.Context) (backend.Stats, error) {
	s.calls.Add(1)
	return s.Backend.Stats(ctx)
}

func (s *spy) QueueStats(ctx context.Context, queue string) (backend.QueueStats, error) {
	s.calls.Add(1)
	return s.Backend.QueueStats(ctx, queue)
}

func (s *spy) Consumers(ctx context.Context, queue string) ([]model.ConsumerStats, error) {
	s.calls.Add(1)
	return s.Backend.Consumers(ctx, queue)
}

func (s *spy) Topology(ctx context.Context) (*topology.Topology, error) {
	s.calls.Add(1)
	return s.Backend.Topology(ctx)
}

func (s *spy) Activity(ctx context.Context, queues []string) (backend.Activity, error) {
	s.calls.Add(1)
	if s.noActivity {
		return backend.Activity{}, remote.ErrDisconnected
	}
	return s.Backend.Activity(ctx, queues)
}

func TestRoundTripsAreBounded(t *testing.T) {
	const queues = 50
	far := newFixture(t)
	for i := range queues {
		name := fmt.Sprint("q", i)
		require.NoError(t, far.b.Declare(far.ctx, bourse.Queue{Name: name}))
		far.sendMany(name, 2+i, bourse.Message{})
		_, err := far.b.Subscribe(far.ctx, name, bourse.SubscribeOptions{Prefetch: 1})
		require.NoError(t, err)
		testenv.Until(t, func() bool { return far.stats(name).Unacked == 1 })
	}
	near, s := far.dialled(remote.ServerOptions{}).spied()
	for _, path := range []string{
		"/overview", "/queues", "/queues/q49", "/queues/q49/messages", "/queues/q49/summary", "/bindings", "/schedules", "/definitions",
	} {
		s.calls.Store(0)
		near.ok("GET " + path)
		assert.Less(t, s.calls.Load(), int64(queues/2), path)
	}
	s.calls.Store(0)
	admintest.Scrape(t, admin.Metrics(near.b))
	assert.Less(t, s.calls.Load(), int64(queues/2))

	far.ok("GET /overview").has(t, `{"problem_counts.at_prefetch":50}`)
	near.ok("GET /overview").has(t, `{"problem_counts.at_prefetch":16,"problems.0.queue":"q49"}`)
	near.ok("GET /queues/q0").has(t, `{"queue.problems":["at_prefetch"]}`)
}

func TestErrorsOfConnection(t *testing.T) {
	near, s := newFixture(t).dialled(remote.ServerOptions{}).spied()
	for status, err := range map[int]error{403: remote.ErrDenied, 501: remote.ErrUnsupported, 503: remote.ErrDisconnected} {
		s.purge = err
		assert.Equal(t, status, near.serve("POST /queues/q/purge").Code, err)
	}
	s.purge = fmt.Errorf("%w: %w", bourse.ErrUnknownOutcome, remote.ErrDisconnected)
	near.fails("unknown_outcome", "", "POST /queues/q/purge")
	s.noActivity = true
	assert.Equal(t, http.StatusServiceUnavailable, get(admin.Metrics(near.b), "/").Code)
}

// pausable is a connection that stops reading while the channel in paused is open.
type pausable struct {
	net.Conn
	paused *atomic.Pointer[<-chan struct{}]
}

func (c pausable) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if resume := c.paused.Load(); resume != nil {
		<-*resume
	}
	return n, err
}

func TestUnreachableServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far := newFixture(t, bourse.Queue{Name: "q"})
		far.sendMany("q", 3, bourse.Message{})
		var pipes atomic.Pointer[remotetest.Pipes]
		var paused atomic.Pointer[<-chan struct{}]
		pipes.Store(remotetest.NewPipes())
		require.NoError(t, pipes.Load().Close())
		b, err := remote.Dial(t.Context(), "jobs.example:1", remote.Options{
			Token: remotetest.Token(t, "web"), Clock: far.clock,
			Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := pipes.Load().Dial(ctx, network, address)
				return pausable{conn, &paused}, err
			},
		})
		require.NoError(t, err)
		defer b.Close()
		began := time.Now()
		near, metrics := far.on(b), admin.Metrics(b)

		isDown := func() {
			for _, line := range tour {
				if !strings.HasPrefix(line, "GET /health/") {
					assert.Contains(t, near.fails("disconnected", "", line).text("error.message"), "not connected to a server")
				}
			}
			assert.Equal(t, http.StatusOK, get(admin.Health(b), "/live").Code)
			for _, w := range []*httptest.ResponseRecorder{get(metrics, "/"), get(admin.Health(b), "/ready")} {
				assert.Equal(t, http.StatusServiceUnavailable, w.Code)
				assert.NotContains(t, w.Body.String(), "jobs.example", "these handlers have no authentication")
			}
			far.clock.Advance(5 * time.Second) // a sample
		}
		serve := func() *remote.Server {
			srv, err := remote.NewServer(far.b, remote.ServerOptions{Secret: remotetest.Secret, Lease: time.Hour})
			require.NoError(t, err)
			l := remotetest.NewPipes()
			pipes.Store(l)
			go func() { _ = srv.Serve(l) }()                // ends with Shutdown
			require.NoError(t, b.CheckContext(t.Context())) // waits for the connection
			far.clock.Advance(5 * time.Second)
			synctest.Wait()
			return srv
		}

		isDown()
		assert.Zero(t, time.Since(began), "a request has waited for the server") // the bubble's time
		srv := serve()
		near.ok("GET /overview").has(t, `{"messages.ready":3}`)

		pause, resume := context.WithCancel(t.Context())
		defer resume()
		paused.Store(new(pause.Done()))
		for _, path := range []string{"/overview", "/queues", "/queues/q", "/clients", "/schedules"} {
			assert.Contains(t, near.fails("disconnected", "", "GET "+path).text("error.message"), "does not respond")
		}
		assert.Equal(t, http.StatusServiceUnavailable, get(metrics, "/").Code)
		began = time.Now()
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		near.h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(impatient, http.MethodGet, "/exchanges", nil))
		assert.Equal(t, time.Second, time.Since(began), "a read ends with its request")
		resume()

		require.NoError(t, srv.Shutdown(t.Context()))
		synctest.Wait()
		isDown()
		synctest.Wait()
		srv = serve()
		near.ok("GET /overview").has(t, `{"history.ready":[3],"history.published":[0]}`) // no dip, and no spike after it
		require.NoError(t, srv.Shutdown(t.Context()))
	})
}

func TestUnansweredQueriesAreNoEmptyBroker(t *testing.T) {
	far := newFixture(t, bourse.Queue{Name: "q"})
	far.sendMany("q", 3, bourse.Message{})
	b, outage := brokertest.WithOutage(far.b)
	outage.Stats.Store(true)
	outage.Topology.Store(true)
	near := far.on(b)
	for _, line := range []string{"GET /overview", "GET /queues", "GET /queues/q", "GET /exchanges", "POST /queues/q/purge"} {
		assert.GreaterOrEqual(t, near.serve(line).Code, http.StatusInternalServerError, line)
	}
	assert.Equal(t, 3, brokertest.Stats(t, far.b, "q").Ready)
	assert.Equal(t, http.StatusServiceUnavailable, get(admin.Metrics(b), "/").Code)
	var file strings.Builder
	_, err := admin.ExportDefinitions(b, &file, "/")
	assert.ErrorIs(t, err, brokertest.ErrUnanswered)
	assert.Empty(t, file.String())
}
