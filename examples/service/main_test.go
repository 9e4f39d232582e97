//go:build ci || long

package main

// Goal: the service does what its comment says. Method: run serves on a free port of loopback, with a directory of the test. What a
// browser sees of it is tested in admin/browsertest.

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

type service struct {
	t    *testing.T
	base string
	stop context.CancelFunc
	wait func() error
}

func start(t *testing.T, c config) *service {
	c.address = "127.0.0.1:0"
	if c.dir == "" {
		c.dir = t.TempDir()
	}
	ctx, stop := testenv.Context(t.Context())
	printed, out := io.Pipe()
	ended := make(chan error, 1)
	// stop ends it, and the cleanup waits for it.
	go func() {
		err := run(ctx, c, out)
		out.CloseWithError(err)
		ended <- err
	}()
	s := &service{t: t, stop: stop, wait: sync.OnceValue(func() error { return <-ended })}
	t.Cleanup(func() {
		stop()
		if err := s.wait(); err != nil {
			t.Error("the stop was not clean:", err)
		}
	})
	line, err := bufio.NewReader(printed).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	s.base = strings.TrimSuffix(strings.TrimPrefix(line, "Open "), "/admin/\n")
	return s
}

// call returns the status 0 if there is no answer.
func (s *service) call(method, path, form string, change ...func(*http.Request)) (status int, body string) {
	r, _ := http.NewRequest(method, s.base+path, strings.NewReader(form))
	r.Close = true
	if form != "" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for _, f := range change {
		f(r)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	content, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(content)
}

func (s *service) want(wantStatus int, wantText, method, path, form string, change ...func(*http.Request)) {
	s.t.Helper()
	if status, body := s.call(method, path, form, change...); status != wantStatus || !strings.Contains(body, wantText) {
		s.t.Errorf("%s %s: %d %.300q, want %d with %q", method, path, status, body, wantStatus, wantText)
	}
}

func TestRoutes(t *testing.T) {
	sent := make(chan letter, 10)
	s := start(t, config{send: func(_ context.Context, l letter) error { sent <- l; return nil }})
	s.want(200, "<title>bourse</title>", "GET", "/", "")
	s.want(200, "ok", "GET", "/healthz", "")
	s.want(200, "ready", "GET", "/readyz", "")
	s.want(200, `queue="mail"`, "GET", "/metrics", "")
	s.want(400, "email:", "POST", "/signup", "email=nobody")
	s.want(403, "", "POST", "/signup", "email=b@example.com", func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") })
	s.want(202, "", "POST", "/signup", "email=a@example.com")
	testenv.Until(t, func() bool { return len(sent) > 0 })
	if l := <-sent; l.To != "a@example.com" {
		t.Errorf("sent %+v", l)
	}
	_, address, _ := strings.Cut(s.base, "@")
	s.base = "http://" + address
	s.want(401, "", "GET", "/admin/overview", "")
}

func TestPassword(t *testing.T) {
	s := start(t, config{password: "secret", send: pretendToSend()})
	for _, path := range []string{"/admin/", "/admin/overview"} {
		s.want(401, "", "GET", path, "")
		s.want(401, "", "GET", path, "", func(r *http.Request) { r.SetBasicAuth("admin", "guess") })
		s.want(200, "", "GET", path, "", func(r *http.Request) { r.SetBasicAuth("admin", "secret") })
	}
	s.want(200, "ok", "GET", "/healthz", "")
}

func TestOtherAddressesNeedAPasswordAndAFlag(t *testing.T) {
	// The port is invalid, so nothing listens even if the check is missing.
	for _, c := range []config{{address: ":99999", insecure: true}, {address: ":99999", password: "secret"}} {
		if err := run(t.Context(), c, io.Discard); err == nil || !strings.Contains(err.Error(), "-insecure-http") {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestDemoLeavesDeadJobsThatSucceedWhenReplayed(t *testing.T) {
	send, succeeded := pretendToSend(), make(chan letter, 10)
	s := start(t, config{demo: true, send: func(ctx context.Context, l letter) error {
		err := send(ctx, l)
		if err == nil && strings.HasSuffix(l.To, "@full.example") {
			succeeded <- l
		}
		return err
	}})
	testenv.Until(t, func() bool {
		_, body := s.call("GET", "/admin/overview", "")
		return strings.Contains(body, `"dead_letters":3`)
	})
	s.want(200, `"done":3`, "POST", "/admin/queues/bourse.parked/replay", "")
	testenv.Until(t, func() bool { return len(succeeded) == 3 })
}

func TestNotReadyWhileMemoryIsFull(t *testing.T) {
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, MemoryLimit: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if err := b.Declare(ctx, bourse.Queue{Name: "q", Transient: true}); err != nil {
		t.Fatal(err)
	}
	// The broker's Close ends it, at the latest.
	go func() {
		for range 200 {
			b.Enqueue(ctx, "q", bourse.Message{Body: make([]byte, 64<<10)})
		}
	}()
	testenv.Until(t, func() bool { return inspect.Stats(t, b).Memory.Full })
	w := httptest.NewRecorder()
	routes(b, "").ServeHTTP(w, httptest.NewRequest("GET", "/readyz", nil))
	if w.Code != 503 || !strings.Contains(w.Body.String(), "memory") {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}

func TestStopLetsAJobFinish(t *testing.T) {
	dir, running, finish := t.TempDir(), make(chan bool, 1), make(chan struct{})
	s := start(t, config{dir: dir, send: func(ctx context.Context, _ letter) error {
		running <- true
		<-finish
		return ctx.Err()
	}})
	s.want(202, "", "POST", "/signup", "email=a@example.com")
	testenv.Until(t, func() bool { return len(running) > 0 })
	s.stop()
	testenv.Until(t, func() bool {
		status, _ := s.call("GET", "/readyz", "")
		return status == 0
	})
	close(finish)
	if err := s.wait(); err != nil {
		t.Fatal(err)
	}

	b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if q, _ := inspect.QueueStats(t, b, "mail"); q.Acked != q.Enqueued || q.Acked == 0 || q.Failed != 0 {
		t.Errorf("after the stop: %+v", q)
	}
}
