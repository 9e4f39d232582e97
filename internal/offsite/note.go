package offsite

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// note is the file BUCKET, which says how a directory relates to a chain. Its length is fixed, so that it can be overwritten on a full
// disk. A file that is invalid or of another version counts as missing.
//
//	version  1 byte: 1
//	fields   in their order: integers as uvarints, booleans as bytes, Runs with its length; then zeros
//	hash     the last 32 of 256 bytes: the SHA-256 of all that precedes it
type note struct {
	Chain  uint64
	Number uint64 // the chain has had a link with this number
	// Shared, unless it is 0, is the first sequence number that was written without contact with the bucket. If the chain has that record,
	// the directory is an earlier copy, and the two have diverged since.
	Shared uint64
	// Closed, unless it is 0, is the sequence number before which a run has ended with all its records in the chain.
	Closed  uint64
	Repairs uint64 // the value of logcopy.Survey.Repairs that the chain has caught up with
	Waited  bool   // the chain has all that was confirmed from this directory
	Past    bool   // the directory was restored to a time
	// Restored is the hash of the link that was the last when the directory was restored. It is zero once a run has written a link.
	Restored hash
	// Runs has the last run that has written a link, and then those that may have.
	Runs []uint64
}

const (
	noteVersion = 1
	noteBytes   = 256
	maxRuns     = 8
)

func (n *note) encode() []byte {
	b := wire.AppendUvarints([]byte{noteVersion}, n.Chain, n.Number, n.Shared, n.Closed, n.Repairs)
	b = wire.AppendBool(wire.AppendBool(b, n.Waited), n.Past)
	b = wire.AppendUvarint(append(b, n.Restored[:]...), uint64(len(n.Runs)))
	b = wire.AppendUvarints(b, n.Runs...)
	b = append(b, make([]byte, noteBytes-sha256.Size-len(b))...)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

func decodeNote(b []byte) (n note) {
	const body = noteBytes - sha256.Size
	if len(b) != noteBytes || b[0] != noteVersion || sha256.Sum256(b[:body]) != hash(b[body:]) {
		return note{}
	}
	r := wire.NewReader(b[1:body])
	readUvarints(&r, &n.Chain, &n.Number, &n.Shared, &n.Closed, &n.Repairs)
	n.Waited = r.Bool()
	n.Past = r.Bool()
	copy(n.Restored[:], r.Fixed(sha256.Size))
	for range min(r.Count(1), maxRuns) {
		n.Runs = append(n.Runs, r.Uvarint())
	}
	if r.Err() != nil {
		return note{}
	}
	return n
}

// addRun records a run that is about to write its first link.
func (n *note) addRun(run uint64) {
	if slices.Contains(n.Runs, run) {
		return
	}
	if len(n.Runs) == maxRuns {
		n.Runs = slices.Delete(n.Runs, 1, 2)
	}
	n.Runs = append(n.Runs, run)
}

// writesAlone records that the records from the sequence number next on are written without contact with the bucket.
func (n *note) writesAlone(next uint64) {
	if n.Shared == 0 || next < n.Shared {
		n.Shared = next
	}
}

// RefuseRunWithout returns an error if the log in the directory at path has been uploaded from there. The bucket would not learn of a run
// without it, so after the loss of the disk a start would restore a stale state by itself. A restored copy has had no run.
func RefuseRunWithout(store *storage.Log, path string) error {
	return refuseUploaded(store, path, "which would lack what is written without Offsite; set Options.Offsite or use serve -offsite, or")
}

// RefuseImport is RefuseRunWithout for a cluster that takes over the data.
func RefuseImport(store *storage.Log, path string) error {
	return refuseUploaded(store, path, "from which a later start would restore jobs that the cluster has taken over;")
}

func refuseUploaded(store *storage.Log, path, harm string) error {
	stored, _, err := logcopy.NoteOf(store)
	if err != nil {
		return fmt.Errorf("read the file BUCKET: %w", err)
	}
	if len(decodeNote(stored).Runs) == 0 {
		return nil
	}
	return refusal("the directory has a backup in a bucket, %s to give the backup up, delete its prefix in the bucket and the file %s",
		harm, filepath.Join(path, "BUCKET"))
}

// NoteRunWithout is called after the replay of a log that is opened without a bucket. If the directory was restored from one, it records
// that the chain may lack confirmed records from now on. A failure is only logged, because the broker does not depend on the bucket.
func NoteRunWithout(store *storage.Log, log *slog.Logger) {
	stored, set, err := logcopy.NoteOf(store)
	if n := decodeNote(stored); n.Chain != 0 {
		n.Waited = false
		n.Closed = 0
		n.writesAlone(store.Recovered() + 1)
		err = set(n.encode())
	}
	if err != nil {
		log.Warn("the file BUCKET cannot be updated", "err", err)
	}
}
