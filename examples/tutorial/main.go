// Signup accepts sign-ups over HTTP, and sends their emails in the background.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: cmp.Or(os.Getenv("DATA_DIR"), "data")})
	if err != nil {
		return err
	}
	defer b.Close()
	if _, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, mailQueue()); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "127.0.0.1:8080"))
	if err != nil {
		return err
	}

	worker, err := b.StartWork(ctx, "mail", mailHandler(), bourse.WorkOptions{
		Concurrency: 8,
		Timeout:     time.Minute,
		Middleware:  bourse.Chain(bourse.Logging(slog.Default()), bourse.Metrics()),
	})
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	addAPI(mux, b)
	addAdmin(mux, b, os.Getenv("ADMIN_PASSWORD"))
	if err := serveMetrics(b, cmp.Or(os.Getenv("METRICS_ADDR"), "127.0.0.1:8081")); err != nil {
		return err
	}
	server := &http.Server{Handler: mux, ReadTimeout: time.Minute}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }() // ends with server.Shutdown
	slog.Info("listening", "address", listener.Addr())

	select {
	case <-ctx.Done(): // a signal
	case <-worker.Done(): // the workers cannot go on, for example after a disk error
	case err = <-served:
	}

	stop() // the workers take no more jobs, and a second signal kills the process
	slog.Info("shutting down")
	shutdown, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return errors.Join(err, server.Shutdown(shutdown), worker.Wait(shutdown), b.Shutdown(shutdown))
}
