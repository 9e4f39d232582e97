package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/mail"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

type webConfig struct {
	dir          string
	http, broker string // listen addresses, for users and for workers
	secret       string // from `bourse secret`
	lease        time.Duration
}

// web enqueues jobs for HTTP requests, and serves its broker to the workers, until ctx ends.
func web(ctx context.Context, c webConfig) error {
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: c.dir})
	if err != nil {
		return err
	}
	defer b.Close()
	if err := b.Declare(ctx, mailQueue); err != nil {
		return err
	}

	// Running jobs survive a deploy that takes up to half of the lease, and a dead worker's jobs are requeued when its lease ends. The
	// demonstration has a short one. In production use twice the time of a deploy, and at least the default of ten seconds.
	broker, err := remote.NewServer(b, remote.ServerOptions{Secret: c.secret, Lease: c.lease})
	if err != nil {
		return err
	}
	workers, err := net.Listen("tcp", c.broker)
	if err != nil {
		return err
	}
	defer workers.Close()
	users, err := net.Listen("tcp", c.http)
	if err != nil {
		return err
	}

	site := &http.Server{Handler: routes(b), ReadTimeout: 10 * time.Second}
	served := make(chan error, 2)
	// The calls of Shutdown below end both.
	go func() { served <- broker.Serve(workers) }()
	go func() { served <- site.Serve(users) }()
	fmt.Println("listening", users.Addr(), workers.Addr())

	select {
	case <-ctx.Done():
	case err = <-served:
	}
	ending, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return errors.Join(err, site.Shutdown(ending), broker.Shutdown(ending), b.Shutdown(ending))
}

func routes(b *bourse.Broker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /signup", func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, 4096)
		address, err := mail.ParseAddress(r.FormValue("email"))
		if err != nil {
			http.Error(w, "email: "+err.Error(), http.StatusBadRequest)
			return
		}
		id, err := welcome.Enqueue(r.Context(), b, signup{Email: address.Address})
		reply(w, id, err) // without an error, the job is on disk
	})
	mux.HandleFunc("POST /newsletter", func(w http.ResponseWriter, r *http.Request) {
		takes, err := time.ParseDuration(r.URL.Query().Get("takes"))
		if err != nil {
			http.Error(w, "takes: "+err.Error(), http.StatusBadRequest)
			return
		}
		id, err := mailing.Enqueue(r.Context(), b, newsletter{Takes: takes})
		reply(w, id, err)
	})
	// All jobs of the queue have generated IDs, which a stranger cannot guess.
	mux.HandleFunc("GET /jobs/{id}", func(w http.ResponseWriter, r *http.Request) {
		status, err := b.Status(r.Context(), mailQueue.Name, r.PathValue("id"))
		reply(w, status, err)
	})
	return http.NewCrossOriginProtection().Handler(mux)
}

func reply(w http.ResponseWriter, result any, err error) {
	switch {
	case errors.Is(err, bourse.ErrNotFound):
		http.Error(w, "no such job", http.StatusNotFound)
	case err != nil:
		slog.Error("request failed", "error", err)
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(result) // an error means that the client is gone
	}
}
