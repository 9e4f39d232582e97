package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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
