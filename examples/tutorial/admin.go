package main

import (
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func addAdmin(mux *http.ServeMux, b *bourse.Broker, password string) {
	mux.Handle("/admin/", admin.Handler(b, admin.Options{Password: password, Backup: true}))
	mux.Handle("/health/", admin.Health(b)) // probes have no credentials
}

// serveMetrics gives the metrics a private port: they have no login, and their counters show whether a sign-up was new.
func serveMetrics(b *bourse.Broker, address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: admin.Metrics(b), ReadTimeout: time.Minute}
	go func() { slog.Error("no more metrics", "err", server.Serve(listener)) }() // ends with the process
	slog.Info("serving metrics", "address", listener.Addr())
	return nil
}
