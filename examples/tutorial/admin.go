package main

import (
	"crypto/subtle"
	"log/slog"
	"net/http"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func addAdmin(mux *http.ServeMux, b *bourse.Broker, password string) {
	mux.Handle("/admin/", requirePassword(password, admin.Handler(b, admin.Options{})))
	mux.Handle("GET /metrics", requirePassword(password, admin.Metrics(b)))
	mux.Handle("GET /backup", requirePassword(password, backup(b)))
	mux.Handle("/health/", admin.Health(b)) // probes have no credentials
}

// requirePassword accepts any user name with the password. If the password is empty, it accepts nobody.
func requirePassword(password string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, given, _ := r.BasicAuth()
		if password == "" || subtle.ConstantTimeCompare([]byte(given), []byte(password)) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="admin"`)
			http.Error(w, "wrong password", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func backup(b *bourse.Broker) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := b.Backup(r.Context(), w); err != nil {
			slog.Error("backup failed", "err", err)
			panic(http.ErrAbortHandler) // breaks the connection, so that the client notices
		}
	})
}
