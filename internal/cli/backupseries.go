package cli

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/offline/backupfile"
	"github.com/boursemq/bourse/storage"
)

const (
	maxKeptBackups = 10_000
	seriesLayout   = "bourse-backup-20060102T150405Z-" // in UTC, so that the names sort by time
)

// seriesFile matches the files of -keep. Several brokers may share a directory, so a name has the owner of the backup after its time. A
// file without an owner may be of any broker.
var seriesFile = regexp.MustCompile(`^bourse-backup-\d{8}T\d{6}Z(?:-([0-9a-f]{16}(?:-vhosts)?))?\.tar(?:\.gz|\.tmp)?$`)

func ownerOfBackup(name string) string { return seriesFile.FindStringSubmatch(name)[1] }

// backupOwner returns the owner of the backups of a broker with that backend.Identity. If the broker does not tell its ID, the address at
// which this computer reaches it stands in.
func backupOwner(id uint64, address string) string {
	if id == 0 {
		host, _ := os.Hostname() // the address alone must do then
		sum := sha256.Sum256([]byte(host + " " + address))
		id = binary.BigEndian.Uint64(sum[:])
	}
	return fmt.Sprintf("%016x", id)
}

// listSeries returns the backups that -keep has written into dir, oldest first, and the files of those that it did not finish.
func listSeries(dir string) (complete, unfinished []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		switch name := entry.Name(); {
		case !seriesFile.MatchString(name):
		case strings.HasSuffix(name, ".tmp"):
			unfinished = append(unfinished, name)
		default:
			complete = append(complete, name)
		}
	}
	return complete, unfinished, err
}

// addToSeries writes a backup into dir, and prints the backups of its owner that are there afterwards. It deletes old ones only when the
// new one is durable, and never deletes the new one, even if the clock has gone back.
func (c *call) addToSeries(dir, owner string, keep int, now time.Time, write func(to string) (int, error)) (int, error) {
	older, unfinished, err := listSeries(dir)
	if errors.Is(err, fs.ErrNotExist) {
		err = makeSeriesDir(dir)
	}
	if err != nil {
		return exitError, fmt.Errorf("-keep needs a directory for the backups: %w", err)
	}
	foreign := func(name string) bool { return ownerOfBackup(name) != owner }
	unfinished = slices.DeleteFunc(unfinished, foreign)
	older = slices.DeleteFunc(older, foreign)
	older = slices.DeleteFunc(older, isGzipped) // whoever has made those decides how long they stay
	if err := removeFrom(dir, unfinished); err != nil {
		return exitError, err
	}
	name := now.UTC().Format(seriesLayout) + owner + ".tar"
	if status, err := write(filepath.Join(dir, name)); err != nil {
		return status, err
	}
	surplus := max(0, len(older)+1-keep)
	if err := removeFrom(dir, older[:surplus]); err != nil {
		return exitError, fmt.Errorf("%s is written, but an old backup remains: %w", name, err)
	}
	for _, kept := range slices.Concat(older[surplus:], []string{name}) {
		if err := c.printLine("%s", filepath.Join(dir, kept)); err != nil {
			return exitError, err
		}
	}
	return exitOK, nil
}

// makeSeriesDir creates dir durably, but not its parent: that may be a volume which is not mounted.
func makeSeriesDir(dir string) error {
	dir = filepath.Clean(dir)
	if err := storage.OS.Mkdir(dir); err != nil {
		return err
	}
	return syncDir(filepath.Dir(dir))
}

func isGzipped(name string) bool { return strings.HasSuffix(name, ".gz") }

func removeFrom(dir string, names []string) error {
	for _, name := range names {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// OpenBackup is Open for a backup, which may be gzipped. A directory stands for the newest backup that backup -keep has written into it.
func (c Call) OpenBackup(name string) (io.ReadCloser, error) {
	f, err := c.openNewest(name)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{backupfile.Reader(f), f}, nil
}

// takeTurns reports whether another broker has made a backup since the oldest one of the broker that has made the newest. A restored broker
// is another one than the original, but all its backups are later.
func takeTurns(all []string) bool {
	owner := ownerOfBackup(all[len(all)-1])
	first := slices.IndexFunc(all, func(name string) bool { return ownerOfBackup(name) == owner })
	return slices.ContainsFunc(all[first:], func(name string) bool { return ownerOfBackup(name) != owner })
}

func (c Call) openNewest(name string) (io.ReadCloser, error) {
	if info, err := os.Stat(name); name == standardStream || err != nil || !info.IsDir() {
		return c.Open(name)
	}
	all, _, err := listSeries(name)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("the directory %s has no file bourse-backup-TIME-BROKER.tar; name the file of the backup", name)
	}
	if takeTurns(all) {
		return nil, fmt.Errorf("the directory %s has the backups of several brokers; name the file of the backup", name)
	}
	last := all[len(all)-1]
	if plain := strings.TrimSuffix(last, ".gz"); slices.Contains(all, plain) { // gzip may still be writing
		last = plain
	}
	newest := filepath.Join(name, last)
	c.Note("the newest backup is %s", newest)
	return c.Open(newest)
}
