package storage

// Goal: a directory counts as empty if and only if it holds nobody's data. Method: logs are created and backups restored beside the files
// that systems and tools leave, and beside files with similar names.

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIgnoredFilesAreNotData(t *testing.T) {
	copied := smallBackup(t)
	into := map[string]func(dir string) error{
		"open": func(dir string) error {
			l, err := Open(dir, Options{SegmentBytes: testSegment})
			if err == nil {
				err = l.Close()
			}
			return err
		},
		"restore": func(dir string) error { return Restore(nil, dir, bytes.NewReader(copied)) },
	}
	for how, try := range into {
		dir := t.TempDir()
		for _, name := range []string{"lost+found", "System Volume Information", ".Trash-1000", "$Recycle.Bin"} {
			require.NoError(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		}
		left := []string{
			".DS_Store", "._.DS_Store", "Thumbs.db", "Desktop.ini", ".gitkeep", ".gitignore", ".nfs00000001c0ffee",
			"CACHEDIR.TAG",
		}
		for _, name := range left {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
		}
		for range 2 { // the second time it is a log with something beside it
			require.NoError(t, try(dir), how)
			try = into["open"]
		}
		for _, name := range left {
			b, err := os.ReadFile(filepath.Join(dir, name))
			require.NoError(t, err)
			require.Equal(t, name, string(b), "it is left alone")
		}
		for _, name := range []string{
			"notes.txt", ".git", ".env", ".Trash-", ".nfs", "lost", "lost+found2", "gitkeep", ".bashrc", "README.md",
			"LOCK.txt", "0000000000000002.log",
		} {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, ".gitkeep"), nil, 0o600))
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
			err := into[how](dir)
			require.ErrorContains(t, err, name, how)
			if how == "open" {
				require.ErrorIs(t, err, ErrForeign, name)
			} else {
				require.ErrorIs(t, err, fs.ErrExist, name)
			}
			names, err := OS.ReadDir(dir)
			require.NoError(t, err)
			require.ElementsMatch(t, []string{".gitkeep", name}, names, "nothing was put into it")
		}
	}
}
