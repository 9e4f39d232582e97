package storage

// Goal: an fsync that gives up its CPU reports the kernel's answer. Method: a file, and descriptors that cannot be fsynced.

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnFsyncWithoutItsCPUReportsErrors(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	require.NoError(t, err)
	defer f.Close()
	require.NoError(t, control(f, "fdatasync", fdatasyncWithoutCPU))

	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	defer w.Close()
	require.ErrorIs(t, control(w, "fdatasync", fdatasyncWithoutCPU), syscall.EINVAL)
	require.ErrorIs(t, fdatasyncWithoutCPU(-1), syscall.EBADF)
}
