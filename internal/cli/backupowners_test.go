package cli

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// withoutBrokerID answers like a handler that does not name its broker.
type withoutBrokerID struct{ http.ResponseWriter }

func (w withoutBrokerID) Write(p []byte) (int, error) {
	w.Header().Del("Bourse-Broker")
	return w.ResponseWriter.Write(p)
}

func TestKeepDeletesOnlyTheBackupsOfItsBroker(t *testing.T) {
	handler := func(b *bourse.Broker) http.Handler {
		return admin.Handler(b, admin.Options{BehindLogin: true, Backup: true})
	}
	for name, serve := range map[string]func(*testing.T, *bourse.Broker) string{
		"remote": func(t *testing.T, b *bourse.Broker) string {
			return testBroker{t: t, b: b}.listening(loopback(t), nil).at
		},
		"HTTP": func(t *testing.T, b *bourse.Broker) string { return served(t, handler(b)) },
		"HTTP without an ID": func(t *testing.T, b *bourse.Broker) string {
			return served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler(b).ServeHTTP(withoutBrokerID{w}, r) }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			// back writes a backup, and then dates it back to the given year.
			back := func(at, year string) string {
				written := strings.TrimSpace(testBroker{t: t, at: at}.ok("backup", "-keep", "1", dir))
				older := filepath.Join(dir, "bourse-backup-"+year+filepath.Base(written)[len("bourse-backup-YYYY"):])
				require.NoError(t, os.Rename(written, older))
				return older
			}
			mine := serve(t, brokertest.Open(t, bourse.Options{Dir: t.TempDir()}))
			other := back(serve(t, brokertest.Open(t, bourse.Options{Dir: t.TempDir()})), "2002")
			want := []string{other, other + ".tmp", filepath.Join(dir, "bourse-backup-20010101T000000Z.tar")}
			for _, file := range want[1:] {
				require.NoError(t, os.WriteFile(file, nil, 0o600))
			}
			first := back(mine, "2003")
			want = append(want, back(mine, "2004"))
			got, err := filepath.Glob(filepath.Join(dir, "*"))
			require.NoError(t, err)
			require.ElementsMatch(t, want, got)

			c := Call{newCall(console{ctx, nil, io.Discard, io.Discard}, "restore", nil)}
			newest, err := c.OpenBackup(dir)
			require.NoError(t, err, "one broker has followed the other")
			require.NoError(t, newest.Close())
			require.NoError(t, os.WriteFile(strings.Replace(first, "backup-2003", "backup-2000", 1), nil, 0o600))
			_, err = c.OpenBackup(dir)
			require.ErrorContains(t, err, "several brokers")
		})
	}
}
