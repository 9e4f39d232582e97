package cli

// Goal: `bourse definitions` imports into a directory that already has declarations, and -strict sees every way to lose one.
// Method: the command runs on temporary directories. TestDefinitions in apicommands_test.go has the exports of a real RabbitMQ.

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// declaredDirectory returns the closed directory of a broker.
func declaredDirectory(t *testing.T, ds ...bourse.Declaration) string {
	dir := t.TempDir()
	b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(t.Context(), ds...))
	require.NoError(t, b.Close())
	return dir
}

// importStrictly imports text with -strict, and returns the output.
func importStrictly(t *testing.T, wantStatus int, text, dir string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "definitions.json")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	status, out, errs := bourseOn("definitions", "import", "-strict", file, dir)
	require.Equal(t, wantStatus, status, errs)
	return out + errs
}

func TestDefinitionsExportImportsIntoItsDirectory(t *testing.T) {
	dir := declaredDirectory(t, bourse.Queue{Name: "jobs", Priorities: 3, MaxRetries: 4, Retry: bourse.DefaultBackoff})
	for _, args := range [][]string{{"definitions", "export", dir}, {"definitions", "export", dir, "-json"}} {
		_, export, _ := bourseOn(args...)
		require.Contains(t, importStrictly(t, exitOK, export, dir), "1 queue and 0 bindings imported, with 0 notes")
		_, again, _ := bourseOn(args...)
		require.Equal(t, export, again)
	}
}

func TestDefinitionsStrictInADirectory(t *testing.T) {
	dir := declaredDirectory(t, bourse.Queue{Name: "jobs"})
	require.Contains(t, importStrictly(t, exitOK, `{"bindings": [ // the queue is in the directory
		{"source": "amq.topic", "destination": "jobs", "destination_type": "queue", "routing_key": "#"},
	]}`, dir), "1 binding imported")
	require.Contains(t, importStrictly(t, exitError, `{"queues":[{"name":"lost"}],"queues":[{"name":"kept"}]}`, dir), "another list")
	require.Contains(t, importStrictly(t, exitError, `{"queues":[],"bindigs":[{"source":"a"}]}`, dir), "bindigs")
	require.Contains(t, importStrictly(t, exitError, `{"definitions":{"queues":[]},"queues ":[{"name":"a"}]}`, dir), "queues ")
	importStrictly(t, exitOK, `{"queues":[],"bindigs":[],"comment":["by hand"],"limits":{"max-queues":1}}`, dir)
}
