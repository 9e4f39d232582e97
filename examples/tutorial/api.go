package main

import (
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
			slog.Error("sign-up failed", "err", err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusAccepted)
		fmt.Fprintln(w, "accepted")
	})
}
