package main

import (
	"crypto/subtle"
	"net/http"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

func addAdmin(mux *http.ServeMux, b *bourse.Broker, password string) {
	mux.Handle("/admin/", requirePassword(password, admin.Handler(b, admin.Options{Backup: true})))
	mux.Handle("GET /metrics", requirePassword(password, admin.Metrics(b)))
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
