package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

// A read-only broker preallocates its log in memory, which is no use of the disk.
func TestStatsOfARestoredDirectory(t *testing.T) {
	succeeds := func(args ...string) string {
		status, out, errs := bourseOn(args...)
		require.Equal(t, exitOK, status, errs)
		return out
	}
	archive, dir := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "restored")
	succeeds("backup", filled(t), archive)
	succeeds("restore", archive, dir)
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	total, log := 0, 0
	for _, entry := range entries {
		content, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		require.NoError(t, err)
		total += len(content)
		if strings.HasSuffix(entry.Name(), ".log") {
			log += len(content)
		}
	}
	require.Regexp(t, fmt.Sprintf(`"disk":\{[^}]*"bytes":%d\b`, log), succeeds("stats", "-json", dir))
	out := succeeds("stats", dir)
	require.Contains(t, out, fmt.Sprintf("\n%d bytes on disk in %d files,", total, len(entries)))
}

func TestStatsTellRetryingFromScheduled(t *testing.T) {
	dir := t.TempDir()
	b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(t.Context(), bourse.JobQueue("mail")))
	for _, delay := range []time.Duration{0, 24 * time.Hour} {
		require.NoError(t, b.Publish(t.Context(), bourse.Message{RoutingKey: "mail", Delay: delay}))
	}
	d, err := b.Get(t.Context(), "mail")
	require.NoError(t, err)
	require.NoError(t, d.NackAfter(24*time.Hour))
	server := httptest.NewServer(admin.Handler(b, admin.Options{BehindLogin: true}))
	_, err = b.CurrentStats(t.Context(), "mail")
	require.NoError(t, err)
	_, fromAPI, _ := bourseOn("stats", "-at", server.URL)
	server.Close()
	require.NoError(t, b.Close())
	require.Contains(t, fromAPI, "2 delayed (1 retrying)")
	_, fromDir, _ := bourseOn("stats", dir)
	for _, out := range []string{fromAPI, fromDir} {
		require.Regexp(t, `(?s) retrying *\n.*mail [^\n]* 1 *\n`, out)
	}
}

func TestStatsOfAClusterShowTheFreeDisk(t *testing.T) {
	const members = `"members":[{"node":"1","disk_free":1024},{"node":"2","name":"web-2","disk_free":2048},{"node":"3"}]`
	for cluster, want := range map[string]string{
		`null`:                         "memory 0 B of 0 B, disk 0 B\n",
		`{"node":"2",` + members + `}`: "memory 0 B of 0 B, disk 2.0 KiB free on node web-2\n",
		`{"node":"3",` + members + `}`: "memory 0 B of 0 B\n",
	} {
		mux := http.NewServeMux()
		mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/overview") {
				fmt.Fprintf(w, `{"problems":[],"disk":{"bytes":0},"cluster":%s}`, cluster)
				return
			}
			fmt.Fprint(w, `{"queues":[],"schedules":[]}`)
		})
		require.Contains(t, testBroker{t: t, at: served(t, mux)}.ok("stats"), want)
	}
}
