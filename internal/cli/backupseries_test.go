package cli

import (
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestSeriesOfBackups(t *testing.T) {
	dir := t.TempDir()
	c := newCall(console{ctx, nil, io.Discard, io.Discard}, "backup", nil)
	name := func(day string) string { return "bourse-backup-202701" + day + "T030000Z-00000000000000aa.tar" }
	add := func(day int, failure error) error {
		_, err := c.addToSeries(dir, backupOwner(0xaa, ""), 2, time.Date(2027, 1, day, 4, 0, 0, 0, time.FixedZone("", 3600)), func(to string) (int, error) {
			return writeBackup(to, func(w io.Writer) error {
				io.WriteString(w, filepath.Base(to))
				return failure
			})
		})
		return err
	}
	holds := func(want ...string) {
		t.Helper()
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		got := map[string]bool{}
		for _, entry := range entries {
			got[entry.Name()] = true
		}
		require.ElementsMatch(t, append(want, "bourse-backup.tar"), slices.Collect(maps.Keys(got)))
	}
	for _, other := range []string{"bourse-backup.tar", name("01") + ".tmp"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, other), nil, 0o600))
	}
	_, err := Call{c}.OpenBackup(dir)
	require.ErrorContains(t, err, "has no file")

	for day := 11; day <= 13; day++ {
		require.NoError(t, add(day, nil))
	}
	holds(name("12"), name("13"))
	require.Error(t, add(14, errors.New("no majority")))
	holds(name("12"), name("13"))
	require.NoError(t, add(2, nil), "the clock has gone back")
	holds(name("02"), name("13"))

	newest, err := Call{c}.OpenBackup(dir)
	require.NoError(t, err)
	defer newest.Close()
	content, err := io.ReadAll(newest)
	require.NoError(t, err)
	require.Equal(t, name("13"), string(content))

	require.NoError(t, os.WriteFile(filepath.Join(dir, name("15")+".gz"), brokertest.Gzip(t, []byte("gzipped")), 0o600))
	require.NoError(t, add(3, nil))
	holds(name("03"), name("13"), name("15")+".gz")
	gzipped, err := Call{c}.OpenBackup(dir)
	require.NoError(t, err)
	defer gzipped.Close()
	content, err = io.ReadAll(gzipped)
	require.NoError(t, err)
	require.Equal(t, "gzipped", string(content))
}

func TestBackupKeep(t *testing.T) {
	p := testBroker{t: t, b: brokertest.Open(t, bourse.Options{Dir: t.TempDir()})}.listening(loopback(t), nil)
	dir := filepath.Join(t.TempDir(), "backups")
	status, _, errs := bourseOn("backup", "-at", p.at, "-keep", "3", filepath.Join(dir, "below"))
	require.Equal(t, exitError, status, "the parent may be a volume that is not mounted")
	require.Contains(t, errs, "-keep needs a directory")
	status, out, errs := bourseOn("backup", "-at", p.at, "-keep", "3", dir)
	require.Equal(t, exitOK, status, errs)
	require.Regexp(t, `bourse-backup-\d{8}T\d{6}Z-[0-9a-f]{16}\.tar\n$`, out)
	status, _, errs = bourseOn("backup", "-at", p.at, "-keep", "0", dir)
	require.Equal(t, exitError, status)
	require.Contains(t, errs, "-keep is 0")
}
