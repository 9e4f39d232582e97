package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/mail"

	"github.com/boursemq/bourse"
)

func addAPI(mux *http.ServeMux, b *bourse.Broker) {
	mux.HandleFunc("POST /signups", func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, 4096)
		email, err := mail.ParseAddress(r.FormValue("email"))
		if err != nil || len(email.Address) > 200 { // a job's ID has at most 255 bytes
			http.Error(w, "invalid email address", http.StatusBadRequest)
			return
		}
		if err := enqueueWelcome(r.Context(), b, email.Address); err != nil {
			unavailable(w, err)
			return
		}
		w.WriteHeader(http.StatusAccepted)
		fmt.Fprintln(w, "accepted")
	})

	mux.HandleFunc("GET /signups/{email}", func(w http.ResponseWriter, r *http.Request) {
		status, err := b.Status(r.Context(), "mail", welcomeID(r.PathValue("email")))
		switch {
		case errors.Is(err, bourse.ErrNotFound), errors.Is(err, bourse.ErrInvalid):
			http.NotFound(w, r)
		case err != nil:
			unavailable(w, err)
		default:
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(status) // it fails only if the client has gone
		}
	})
}

func unavailable(w http.ResponseWriter, err error) {
	slog.Error("request failed", "err", err)
	http.Error(w, "try again later", http.StatusServiceUnavailable)
}
