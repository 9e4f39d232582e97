package legacy

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Dragonboat's Pebble store holds the absolute path of each snapshot. After a change of the host name or the mount path the node could not
// send its snapshots to others. Dragonboat has no call to correct the paths, so this file edits the Pebble database while Dragonboat is not
// running.

const storeFolder = "logdb-0"

// snapshotKeys is the range of the keys whose values are a pb.Snapshot.
var snapshotKeys = pebble.IterOptions{LowerBound: []byte{5, 5}, UpperBound: []byte{5, 6}}

// HasStalePaths reports whether the log store in a deployment's folder has paths that are not below home. If the store cannot be opened,
// Dragonboat reports that.
func HasStalePaths(deployment, home string) bool {
	if _, err := os.Stat(filepath.Join(deployment, storeFolder)); errors.Is(err, fs.ErrNotExist) {
		return false
	}
	db, err := pebble.Open(filepath.Join(deployment, storeFolder), &pebble.Options{ReadOnly: true, Logger: quietPebble{}})
	if err != nil {
		return false
	}
	defer func() { _ = db.Close() }()
	found := false
	_ = stalePaths(db, home, func(_, _ []byte) error { found = true; return nil })
	return found
}

// CorrectPaths rewrites the paths in the log store below home, in one atomic batch.
func CorrectPaths(home string) error {
	result := make(chan error)
	go func() { result <- correctPaths(home, quietPebble{fatal: result}) }() // It is waited for, unless Pebble gives up.
	return <-result
}

func correctPaths(home string, log quietPebble) error {
	db, err := pebble.Open(filepath.Join(home, storeFolder), &pebble.Options{ErrorIfNotExists: true, Logger: log})
	if err != nil {
		return err
	}
	batch := db.NewBatch()
	err = stalePaths(db, home, func(key, value []byte) error { return batch.Set(key, value, nil) })
	if err == nil {
		err = batch.Commit(pebble.Sync)
	}
	return errors.Join(err, batch.Close(), db.Close())
}

// stalePaths calls found with the corrected value of each snapshot whose files are not below home.
func stalePaths(db *pebble.DB, home string, found func(key, value []byte) error) error {
	// The last four elements of a path are snapshot-part-N/snapshot-GROUP-REPLICA/snapshot-INDEX/FILE.
	moved := func(path string) string {
		parts := strings.FieldsFunc(path, func(r rune) bool { return r == '/' || r == '\\' })
		if len(parts) < 4 {
			return path
		}
		return filepath.Join(home, filepath.Join(parts[len(parts)-4:]...))
	}
	keys := snapshotKeys
	it := db.NewIter(&keys)
	var err error
	for it.First(); it.Valid() && err == nil; it.Next() {
		var s pb.Snapshot
		err = s.Unmarshal(bytes.Clone(it.Value()))
		if err != nil || moved(s.Filepath) == s.Filepath {
			continue
		}
		s.Filepath = moved(s.Filepath)
		for _, f := range s.Files {
			f.Filepath = moved(f.Filepath)
		}
		err = found(it.Key(), pb.MustMarshal(&s))
	}
	return errors.Join(err, it.Close())
}

// quietPebble keeps Pebble from writing to the program's standard logger.
type quietPebble struct {
	fatal chan<- error // nil for a store that is only read, which gives up only for a bug
}

func (quietPebble) Infof(string, ...any) {}

// Fatalf must not return, since Pebble would go on as if its write had succeeded.
func (q quietPebble) Fatalf(format string, args ...any) {
	err := fmt.Errorf("replicate: "+format, args...)
	if q.fatal == nil {
		panic(err)
	}
	q.fatal <- err
	select {}
}
