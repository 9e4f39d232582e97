package cli

import (
	"context"
	"io"
	"log"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/internal/server/basicauth"
)

// newHTTPServer returns the server for the web UI, the metrics and the probes, without its handler.
func newHTTPServer(logger *slog.Logger) *http.Server {
	return &http.Server{
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: time.Minute, MaxHeaderBytes: 256 << 10,
		ErrorLog: log.New(httpLog{logger, accept.NewRefusals(logger)}, "", 0),
	}
}

// httpLog receives the log lines of an http.Server. It limits the lines about failed TLS handshakes, since the server writes one for each
// and quotes what the peer has sent.
type httpLog struct {
	log      *slog.Logger
	refusals *accept.Refusals
}

func (l httpLog) Write(p []byte) (int, error) {
	line := strings.TrimSuffix(string(p), "\n")
	switch {
	case !strings.HasPrefix(line, "http: TLS handshake error"):
		l.log.Warn(line)
	case strings.HasSuffix(line, ": "+io.EOF.Error()): // the peer has hung up; see httplimit
	default:
		l.refusals.Warn("an HTTP connection was refused", "err", line)
	}
	return len(p), nil
}

// routes returns the handler for everything that bourse serve offers over HTTP. The readiness probe fails once running has ended.
func (cfg *serveConfig) routes(running context.Context, b *bourse.Broker, withUI bool) *http.ServeMux {
	amqp, d := cfg.amqp.forAdmin(), cfg.definitions.deployment
	mux, health := http.NewServeMux(), admin.Health(b)
	metrics, _ := admin.MetricsWith(b, admin.MetricsOptions{AMQP: amqp}) // only MaxQueues can be invalid
	if d != nil {
		health = d.Health()
		metrics = d.Metrics()
	}
	ready := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if running.Err() == nil {
			health.ServeHTTP(w, r)
			return
		}
		writeUnhealthy(w, "not ready: the broker is shutting down")
	})
	mux.Handle("/health/", health)
	mux.Handle("/health/ready", ready)
	mux.Handle("GET /metrics", metrics)
	if !withUI {
		return mux
	}
	mux.Handle("GET /{$}", http.RedirectHandler("/admin/", http.StatusFound))
	if d != nil {
		mux.Handle("/admin/health/", health) // they show no more than those without a login
		mux.Handle("/admin/health/ready", ready)
		d.MountWebUI(mux, func(user, password string) bool { return cfg.login != nil && cfg.login.admits(user, password) })
		return mux
	}
	mux.Handle("/admin/", basicauth.Require(cfg.login.admits, admin.Handler(b, admin.Options{BehindLogin: true, AMQP: amqp})))
	mux.Handle("/admin/health/ready", basicauth.Require(cfg.login.admits, ready))
	return mux
}

// probeSite is the handler of -probes. It answers before the broker is open, so that a long recovery does not fail the liveness probe.
type probeSite struct {
	opened atomic.Pointer[http.ServeMux] // nil until the broker is open
}

func (s *probeSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch opened := s.opened.Load(); {
	case opened != nil:
		opened.ServeHTTP(w, r)
	case r.URL.Path == "/health/live":
		writeProbe(w, http.StatusOK, `{"ok":true}`)
	case r.URL.Path == "/metrics" || strings.HasPrefix(r.URL.Path, "/health/"):
		writeUnhealthy(w, "the broker is starting")
	default:
		http.NotFound(w, r)
	}
}

// writeUnhealthy fails a probe as admin.Health does. The reason must need no escapes in JSON.
func writeUnhealthy(w http.ResponseWriter, reason string) {
	writeProbe(w, http.StatusServiceUnavailable, `{"error":{"type":"unhealthy","message":"`+reason+`"}}`)
}

func writeProbe(w http.ResponseWriter, status int, body string) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body+"\n")
}
