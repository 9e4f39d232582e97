package cli

import (
	"log"
	"log/slog"
	"net/http"
	"strings"
	"time"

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
