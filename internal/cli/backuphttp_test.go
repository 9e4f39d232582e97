package cli

// Goal: a backup over HTTP is complete or leaves no file, and only a user who may read every queue gets one, if the program allows it.
// Method: as in apicommands_test.go, with proxies that cut the response short.

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/admin"
)

func TestBackupOverHTTP(t *testing.T) {
	b := opened(t, filled(t))
	allowed := admin.Handler(b, admin.Options{BehindLogin: true, Backup: true, ReadOnly: true})
	to, restored := t.TempDir(), filepath.Join(t.TempDir(), "restored")
	testBroker{t: t, at: served(t, allowed)}.ok("backup", to)
	status, _, errs := bourseOn("restore", filepath.Join(to, "bourse-backup.tar"), restored)
	require.Equal(t, exitOK, status, errs)
	require.Equal(t, []string{"first", "second", "third"}, testBroker{t: t, dir: restored}.ids("jobs"))

	cut := func(keep func(whole int) int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			whole := httptest.NewRecorder()
			allowed.ServeHTTP(whole, r)
			w.Header().Set("Content-Type", whole.Header().Get("Content-Type"))
			w.Write(whole.Body.Bytes()[:keep(whole.Body.Len())])
		}
	}
	restricted := func(w http.ResponseWriter, r *http.Request) {
		allowed.ServeHTTP(w, admin.WithView(r, admin.View{Reads: func(queue string) bool { return queue == "jobs" }}))
	}
	for _, c := range []struct {
		want    string
		handler http.HandlerFunc
	}{
		{"admin.Options.Backup", admin.Handler(b, admin.Options{BehindLogin: true}).ServeHTTP},
		{"permission to read all queues", restricted},
		{"check the prefix", func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("{}")) }},
		{"is incomplete", cut(func(whole int) int { return whole / 2 })},
		{"is incomplete", cut(func(whole int) int { return whole - 1024 })},
	} {
		dir := t.TempDir()
		testBroker{t: t, at: served(t, c.handler)}.fails(c.want, "backup", "-keep", "1", dir)
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left, c.want)
	}
}
