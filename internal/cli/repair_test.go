package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A directory that does not open opens after bourse repair, which reports what was lost.
func TestRepair(t *testing.T) {
	in, dir := t.TempDir(), t.TempDir()
	b := small(t, in)
	publish(t, b, "first", "second", "third")
	copyLive(t, in, dir)
	require.NoError(t, b.Close())
	names, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	for _, name := range names {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(name, bytes.Replace(b, []byte("second"), []byte("SECOND"), 1), 0o600))
	}
	before := files(t, dir)
	status, _, errs := bourseOn("check", dir)
	require.Equal(t, exitCorrupt, status)
	require.Contains(t, errs, "bourse repair")

	status, out, errs := bourseOn("repair", dir)
	require.Equal(t, exitCorrupt, status, errs)
	require.Regexp(t, `message "[0-9a-f]{32}" of queue "q" is lost: .*\.log is corrupt at offset \d+\n`, out)
	kept := filepath.Join(dir, "damaged-1")
	require.Contains(t, out, "it opens, with 2 whole messages; the old files are in "+kept+"\n")
	for name, content := range files(t, kept) {
		require.Equal(t, before[name], content, name)
	}
	status, out, errs = bourseOn("check", dir)
	require.Equal(t, exitOK, status, errs)
	require.Contains(t, out, "2 messages with 10 bytes of bodies, 0 damaged")
	status, out, errs = bourseOn("repair", dir)
	require.Equal(t, exitOK, status, errs)
	require.Equal(t, "it opens as it is, with 2 whole messages, and nothing was written\n", out)
}

func TestRepairRefused(t *testing.T) {
	for _, args := range [][]string{{"repair"}, {"repair", t.TempDir()}, {"repair", filepath.Join(t.TempDir(), "none")}} {
		status, _, errs := bourseOn(args...)
		require.Equal(t, exitError, status, args)
		require.NotEmpty(t, errs, args)
	}
}
