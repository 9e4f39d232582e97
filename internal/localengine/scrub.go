package localengine

import (
	"cmp"
	"context"
	"time"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// scrubNote records the last scrub of a directory.
type scrubNote struct {
	erasure  uint64 // the argument of Scrub
	sequence uint64 // where the log was at its end
	time     time.Time
}

func (n scrubNote) encode() []byte {
	return wire.AppendVarint(wire.AppendUvarint(wire.AppendUvarint(nil, n.erasure), n.sequence), n.time.UnixNano())
}

// decodeScrubNote returns the zero value for a note that is missing or corrupt, which only causes another scrub.
func decodeScrubNote(b []byte) scrubNote {
	r := wire.NewReader(b)
	n := scrubNote{erasure: r.Uvarint(), sequence: r.Uvarint(), time: time.Unix(0, r.Varint())}
	if r.Done() != nil {
		return scrubNote{}
	}
	return n
}

// redactor returns that of the open replica, or nil. A single process has only one replica.
func (e *Engine) redactor() storage.Redactor {
	for _, l := range e.openLogs() {
		if m := direct.ReplicaOf(l.m); m != nil {
			return m.Redactor()
		}
	}
	return nil
}

// Scrub removes all that the machines have freed from the directory, and has it removed from the bucket. It does nothing, and does not call
// prepare, if the last scrub was for the same erasure. Calls must not overlap.
func (e *Engine) Scrub(ctx context.Context, erasure uint64, prepare func() error) error {
	if !e.final.persistent || e.standby.Load() {
		return nil
	}
	stored, err := e.store.ScrubNote()
	if err != nil {
		return StorageError(err)
	}
	note := decodeScrubNote(stored)
	if note.erasure != erasure {
		if err := prepare(); err != nil {
			return err
		}
		var saving error
		err := e.store.Scrub(ctx, e.redactor(), func() error {
			saving = e.save(ctx)
			return saving
		})
		e.noteFailure(err)
		if err != nil {
			return cmp.Or(ctx.Err(), saving, StorageError(err))
		}
		note = scrubNote{erasure: erasure, sequence: e.store.Fsynced(), time: e.clock.Shown()}
		if err := e.store.SetScrubNote(note.encode()); err != nil {
			return StorageError(err)
		}
	}
	if e.offsite != nil {
		e.offsite.NoteErasure(min(note.sequence, e.store.Fsynced()), note.time) // Repair may have shortened the log.
	}
	return nil
}
