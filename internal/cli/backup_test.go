package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackupAndRestore(t *testing.T) {
	dir, to := filled(t), t.TempDir()
	before := files(t, dir)
	status, _, errs := bourseOn("backup", dir, to)
	require.Equal(t, exitOK, status, errs)
	require.Equal(t, before, files(t, dir), "it only reads")
	file := filepath.Join(to, "bourse-backup.tar")
	status, _, errs = bourseOn("backup", dir, file)
	require.Equal(t, exitError, status)
	require.Contains(t, errs, "already exists")

	again := filepath.Join(to, "again")
	status, _, errs = bourseOn("restore", file, again)
	require.Equal(t, exitOK, status, errs)
	_, want, _ := bourseOn("dump", dir)
	status, got, errs := bourseOn("dump", again)
	require.Equal(t, exitOK, status, errs)
	require.Equal(t, want, got)
	status, _, errs = bourseOn("restore", file, again)
	require.Equal(t, exitError, status, "never over a log")
	require.Contains(t, errs, "must be empty")

	b, err := os.ReadFile(file)
	require.NoError(t, err)
	b[len(b)/2] ^= 1
	require.NoError(t, os.WriteFile(file, b, 0o600))
	status, _, errs = bourseOn("restore", file, filepath.Join(to, "damaged"))
	require.Equal(t, exitCorrupt, status, errs)
	status, _, _ = bourseOn("check", filepath.Join(to, "damaged"))
	require.Equal(t, exitError, status, "half a restore is no log")
	for _, wrong := range [][]string{{"backup", dir}, {"restore"}, {"restore", filepath.Join(to, "nothing"), dir}, {"backup", to, "x"}} {
		status, _, errs = bourseOn(wrong...)
		require.Equal(t, exitError, status, wrong)
		require.NotEmpty(t, errs)
	}
}

func TestBackupThroughAPipe(t *testing.T) {
	t.Chdir(t.TempDir()) // where a file named - would be
	dir := filled(t)
	_, want, _ := bourseOn("dump", dir)
	restore := func(archive string) (status int, dump string) {
		to := filepath.Join(t.TempDir(), "restored")
		status = Bourse().run(console{ctx, strings.NewReader(archive), io.Discard, io.Discard}, []string{"restore", "-", to})
		_, dump, _ = bourseOn("dump", to)
		return status, dump
	}
	status, archive, errs := bourseOn("backup", dir, "-")
	require.Equal(t, exitOK, status, errs)
	status, got := restore(archive)
	require.Equal(t, exitOK, status)
	require.Equal(t, want, got)
	status, _ = restore(archive[:len(archive)/2])
	require.Equal(t, exitCorrupt, status, "a pipe that broke")

	p := testBroker{t: t, b: opened(t, dir)}.listening(loopback(t), nil)
	status, archive, errs = bourseOn("backup", "-at", p.at, "-")
	require.Equal(t, exitOK, status, errs)
	status, got = restore(archive)
	require.Equal(t, exitOK, status)
	require.Equal(t, want, got)

	status, _, errs = bourseOn("backup", "-at", p.at, "-keep", "2", "-")
	require.Equal(t, exitError, status)
	require.Contains(t, errs, "leave out -keep")
	require.NoFileExists(t, "-")
}
