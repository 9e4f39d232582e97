package cli

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"io"
	"log"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/accept"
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
	if strings.HasPrefix(line, "http: TLS handshake error") {
		l.refusals.Warn("an HTTP connection was refused", "err", line)
	} else {
		l.log.Warn(line)
	}
	return len(p), nil
}

// routes returns the handler for everything that bourse serve offers over HTTP. The readiness probe fails once running has ended.
func routes(running context.Context, b *bourse.Broker, amqp admin.AMQPServer, login string) http.Handler {
	mux, health := http.NewServeMux(), admin.Health(b)
	ready := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if running.Err() == nil {
			health.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, `{"error":{"type":"unhealthy","message":"not ready: the broker is shutting down"}}`+"\n")
	})
	mux.Handle("/health/", health)
	mux.Handle("/health/ready", ready)
	metrics, _ := admin.MetricsWith(b, admin.MetricsOptions{AMQP: amqp}) // only MaxQueues can be invalid
	mux.Handle("GET /metrics", metrics)
	if login != "" {
		mux.Handle("/admin/", requireLogin(login, admin.Handler(b, admin.Options{AMQP: amqp})))
		mux.Handle("/admin/health/ready", requireLogin(login, ready))
		mux.Handle("GET /{$}", http.RedirectHandler("/admin/", http.StatusFound))
	}
	return mux
}

// requireLogin adds basic authentication to next. It compares hashes, so that its timing reveals neither the login nor its length.
func requireLogin(login string, next http.Handler) http.Handler {
	want := sha256.Sum256([]byte(login))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		if got := sha256.Sum256([]byte(user + ":" + password)); subtle.ConstantTimeCompare(got[:], want[:]) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="bourse", charset="UTF-8"`)
			http.Error(w, "a login is required", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
