package main

import (
	"errors"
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
	if !strings.HasPrefix(os.Getenv("BOURSE_HTTP"), "127.0.0.1:") && os.Getenv("BOURSE_INSECURE_HTTP") != "true" {
		return errors.New("BOURSE_HTTP has no TLS: set it to 127.0.0.1:PORT, or BOURSE_INSECURE_HTTP to true")
	}
	_, password, _ := strings.Cut(os.Getenv("BOURSE_LOGIN"), ":")
	api := http.NewServeMux()
	api.Handle("/admin/", admin.Handler(b, admin.Options{Password: password}))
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
