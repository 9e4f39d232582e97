package main

import (
	"crypto/subtle"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
)

// serveChart opens the three ports that the chart expects. Its goroutines end with the process.
func serveChart(b *bourse.Broker, cfg replicate.Config) error {
	// The kubelet and Prometheus have no login.
	probes := http.NewServeMux()
	probes.Handle("/health/", admin.Health(b))
	probes.Handle("GET /metrics", admin.Metrics(b))
	go serveHTTP(os.Getenv("BOURSE_PROBES"), probes)

	// The preStop hook uses the HTTP API, and operators the web UI.
	api := http.NewServeMux()
	api.Handle("/admin/", withLogin(strings.TrimSpace(os.Getenv("BOURSE_LOGIN")), admin.Handler(b, admin.Options{})))
	go serveHTTP(os.Getenv("BOURSE_HTTP"), api)

	// Backups, the CLI and other programs connect as clients.
	server, err := remote.NewServer(b, remote.ServerOptions{Secret: cfg.Secret, PreviousSecret: cfg.PreviousSecret})
	if err != nil {
		return err
	}
	clients, err := net.Listen("tcp", os.Getenv("BOURSE_LISTEN"))
	if err != nil {
		return err
	}
	go func() { log.Print("clients are no longer served: ", server.Serve(clients)) }()
	return nil
}

func serveHTTP(address string, handler http.Handler) {
	server := &http.Server{Addr: address, Handler: handler, ReadTimeout: time.Minute}
	log.Fatal(server.ListenAndServe())
}

func withLogin(login string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		if subtle.ConstantTimeCompare([]byte(user+":"+password), []byte(login)) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="bourse"`)
			http.Error(w, "a login is required", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
