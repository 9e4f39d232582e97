package deployment

// Goal: an I/O error does not hide virtual hosts from a backup. Method: a file system whose first listings fail.

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/storage"
)

type failingListings struct {
	storage.FS
	left int
}

func (f *failingListings) ReadDir(dir string) ([]string, error) {
	if f.left > 0 {
		f.left--
		return nil, syscall.EIO
	}
	return f.FS.ReadDir(dir)
}

func TestAFailedListingHidesNoVirtualHost(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(DirOf(dir, "shop"), formatFile)
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	for _, noDirectory := range []string{"", filepath.Join(dir, "missing"), file} {
		found, err := Directories(noDirectory)
		require.NoError(t, err)
		require.Empty(t, found)
	}

	disk := &failingListings{FS: storage.OS, left: 1}
	storage.OS = disk
	defer func() { storage.OS = disk.FS }()
	found, err := Directories(dir)
	require.NoError(t, err)
	require.Len(t, found, 1)

	disk.left = 2
	_, err = Directories(dir)
	require.ErrorIs(t, err, syscall.EIO)
}
