package management

// Goal: the API changes nothing, says what to do instead, and no request costs more than it should. Method: requests in virtual time.

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
		s, before := newSite(t, b, nil), inspect.Declarations(t, b)
		for _, write := range []string{"PUT vhosts/new", "DELETE vhosts/%2F", "DELETE queues/%2F/q", "PUT policies/%2F/p"} {
			method, path, _ := strings.Cut(write, " ")
			s.refuses(method, path, http.StatusMethodNotAllowed, "-definitions")
		}
		for body, want := range map[string]int{
			`{}`: 204, `{"tracing":false,"tags":"","default_queue_type":"classic"}`: 204,
			`{"default_queue_type":"quorum"}`: 405, `{"tags":["a"]}`: 405, `{`: 400,
		} {
			require.Equal(t, want, s.ask("guest", "PUT", "vhosts/%2F", body).Code, body)
		}
		s.refuses("GET", "feature-flags", http.StatusNotImplemented, "no feature flags")
		s.refuses("GET", "users/guest", http.StatusNotImplemented, "-definitions")
		s.refuses("GET", "a/b/c/d/e/f/g/h", http.StatusNotFound, "/admin/")
		s.refuses("GET", byRegex(strings.Repeat("a{1000}", 300)), http.StatusBadRequest, "too large")
		s.refuses("GET", byRegex("a(?!b"), http.StatusBadRequest, "cannot be used")
		s.refuses("GET", "queues?page=1&name=%zz", http.StatusBadRequest, "URL-encoded")
		s.refuses("GET", "queues?sort=a,b,c,d,e,f,g,h,i", http.StatusBadRequest, "sort")
		s.refuses("GET", "queues?columns="+strings.Repeat("a.", maxQueryBytes), http.StatusBadRequest, "bytes")
		s.refuses("GET", fmt.Sprint("queues?page=", 1<<31-1), http.StatusBadRequest, "page_out_of_range")

		require.Equal(t, object{"status": "ok"}, get[object](s, "aliveness-test/%2F"))
		require.Equal(t, before, inspect.Declarations(t, b))
		require.Zero(t, inspect.Stats(t, b).Published)
	})
}

func TestMemoryAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q", Transient: true})
		s := newSite(t, b, nil)
		require.Equal(t, object{"status": "ok"}, get[object](s, "health/checks/alarms"))
		go func() { // ends with the test
			for b.Publish(t.Context(), bourse.Message{RoutingKey: "q", Body: make([]byte, 1<<20)}) == nil {
			}
		}()
		synctest.Wait()
		s.refuses("GET", "health/checks/alarms", http.StatusServiceUnavailable, `"resource":"memory"`)
		require.Subset(t, get[[]object](s, "nodes")[0], object{"mem_alarm": true, "mem_limit": float64(8 << 20)})
		require.Equal(t, object{"status": "ok"}, get[object](s, "health/checks/virtual-hosts"))
	})
}

// stalledWriter is a client that reads nothing until its deadline.
type stalledWriter struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *stalledWriter) SetWriteDeadline(t time.Time) error {
	w.deadline = t
	return nil
}

func (w *stalledWriter) Write([]byte) (int, error) {
	<-time.After(time.Until(w.deadline))
	return 0, http.ErrHandlerTimeout
}

func TestSlowClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"}), nil)
		for range maxLists {
			go s.handler.ServeHTTP(&stalledWriter{ResponseRecorder: httptest.NewRecorder()}, newRequest("guest", "GET", "queues", ""))
		}
		synctest.Wait()
		s.refuses("GET", "queues", http.StatusServiceUnavailable, "busy")
		require.Equal(t, "q", get[scaled](s, "queues/%2F/q").Name)
		brokertest.Elapse(writeTimeout)
		require.Len(t, get[[]scaled](s, "queues"), 1)
	})
}

func TestRefusedLoginsDoNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, brokertest.Open(t, bourse.Options{}), nil)
		s.handler.Close()
		var log strings.Builder
		var err error
		s.handler, err = NewHandler(s.server, Options{Login: testLogin, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		require.NoError(t, err)
		for range 100 {
			require.Equal(t, http.StatusUnauthorized, s.ask("guest:hunter2", "GET", "whoami", "").Code)
		}
		require.Equal(t, 10, strings.Count(log.String(), "\n"))
		require.NotContains(t, log.String(), "hunter2")
		require.Contains(t, s.ask("", "GET", "whoami", "").Header().Get("WWW-Authenticate"), "Basic")
	})
}

func manyQueues(n int) (all []bourse.Declaration) {
	for i := range n {
		all = append(all, bourse.Queue{Name: fmt.Sprintf("q%05d", i)})
	}
	return all
}

func TestLargeBrokersShareTheirStatistics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testenv.Size(fewItems+1, 10_000)
		b := brokertest.Open(t, bourse.Options{}, manyQueues(n)...)
		s := newSite(t, b, nil)
		require.Len(t, get[[]scaled](s, "queues"), n)
		require.Equal(t, (n+99)/100, get[scaledPage](s, byRegex("^q")).Pages)
		brokertest.Send(t, b, "q00000", "")
		require.Equal(t, 0, get[scaledPage](s, byRegex("q00000")).Items[0].Messages)
		require.Equal(t, 1, get[scaled](s, "queues/%2F/q00000").Messages)
		brokertest.Elapse(maxAge)
		require.Equal(t, 1, get[scaledPage](s, byRegex("q00000")).Items[0].Messages)
	})
}

func BenchmarkTenThousandQueues(b *testing.B) {
	s := newSite(b, brokertest.Open(b, bourse.Options{}, manyQueues(10_000)...), nil)
	for name, path := range map[string]string{"one": "queues/%2F/q00000", "regex": byRegex("^q000"), "all": "queues"} {
		get[any](s, path)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				s.ask("guest", "GET", path, "")
			}
		})
	}
}
