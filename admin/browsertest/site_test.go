package browsertest

// A broker with a clock that stands still, behind a server on loopback.

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const parked = bourse.ParkingQueue

type site struct {
	t     *testing.T
	ctx   context.Context
	b     *bourse.Broker
	clock *bourse.TestClock
	url   string
	// front, if set, sees each request first, as a proxy does. It returns true if it has answered.
	front atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

func newSite(t *testing.T, opts bourse.Options) *site {
	t.Parallel()
	ctx, cancel := testenv.Context(t.Context())
	t.Cleanup(cancel)
	s := &site{t: t, ctx: ctx, clock: bourse.NewTestClock(time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC))}
	s.start(opts)
	return s
}

func (s *site) start(opts bourse.Options) {
	opts.Clock = s.clock
	b, err := bourse.NewBroker(s.ctx, brokertest.Defaults(opts))
	s.check(err)
	s.b = b
	s.t.Cleanup(func() { b.Close() })
}

// serve mounts the handler below a prefix of two segments.
func (s *site) serve(opts admin.Options) {
	opts.BehindLogin = true
	mux := http.NewServeMux()
	mux.Handle("/ops/broker/", admin.Handler(s.b, opts))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if front := s.front.Load(); front == nil || !(*front)(w, r) {
			mux.ServeHTTP(w, r)
		}
	}))
	s.t.Cleanup(server.Close)
	s.url = server.URL + "/ops/broker/"
}

func (s *site) open(fragment string) *tab {
	s.t.Helper()
	if s.url == "" {
		s.serve(admin.Options{})
	}
	return openTab(s.t, s.url, fragment)
}

func (s *site) intercept(front func(http.ResponseWriter, *http.Request) bool) { s.front.Store(&front) }

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) declare(ds ...bourse.Declaration) {
	s.t.Helper()
	s.check(s.b.Declare(s.ctx, ds...))
}

func (s *site) put(queue string, ms ...bourse.Message) {
	s.t.Helper()
	for i := range ms {
		ms[i].RoutingKey = queue
	}
	s.check(s.b.PublishBatch(s.ctx, ms))
}

// jobs returns n messages with the ids prefix-0, prefix-1 and so on.
func jobs(prefix string, n int) (ms []bourse.Message) {
	for i := range n {
		const body = `{"to":"user%d@example.com","template":"welcome","attachments":[],"urgent":false,"order":%d}`
		ms = append(ms, bourse.Message{
			ID:      fmt.Sprintf("%s-%d", prefix, i),
			Body:    fmt.Appendf(nil, body, i, 7000+i),
			Headers: map[string]any{"tenant": []string{"acme", "globex"}[i%2], "version": 3},
		})
	}
	return ms
}

func (s *site) take(queue string) *bourse.Delivery {
	s.t.Helper()
	d, err := s.b.Get(s.ctx, queue)
	s.check(err)
	return d
}

// kill makes dead letters of messages, in a queue that is empty.
func (s *site) kill(queue, note string, ms ...bourse.Message) {
	s.t.Helper()
	before := s.stats(parked).Ready
	s.put(queue, ms...)
	for range ms {
		s.check(s.take(queue).Reject(note))
	}
	testenv.Until(s.t, func() bool { return s.stats(parked).Ready == before+len(ms) && s.stats(queue).Dying == 0 })
}

func (s *site) stats(queue string) bourse.QueueStats {
	q, _ := inspect.QueueStats(s.t, s.b, queue)
	return q
}

func (s *site) find(queue, id string) *bourse.Browsed {
	s.t.Helper()
	m, err := inspect.Find(s.ctx, s.b, queue, id)
	s.check(err)
	return m
}

func queueAddress(name string) string { return "#/queue?name=" + url.QueryEscape(name) }

func (s *site) messageAddress(queue, id string) string {
	return fmt.Sprintf("#/message?name=%s&ref=%d", url.QueryEscape(queue), s.find(queue, id).Seq)
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %.2000q, want %.2000q", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}
