package localengine

import (
	"crypto/rand"
	"encoding/binary"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/wire"
)

// The identity of a directory is the label of its log, and no part of the state. A backup therefore lacks it, so that each restore gets a
// new one. Only the automatic restore from a bucket, which loses nothing, keeps it:
//
//	version  1 byte: 1
//	id       8 bytes
//	runs     count, then number, id and position of each, oldest first; the position of the last one is 0, or waiverPosition
const (
	identityVersion = 1
	keptRuns        = 64
	// waiverPosition says that the run has left the waiver of suspect.Probation. Every release overwrites it when it records its own run.
	waiverPosition = 1
)

// identity records this run when a server first asks for it, so that a broker without clients writes no label.
type identity struct {
	once     sync.Once
	openedAt uint64           // the end of the log as it was found; set before the engine runs
	value    backend.Identity // written by once
	waiver   bool             // the previous run has left one; written by once
}

// Identity returns the identity of the directory. The first call waits for an fsync.
func (e *Engine) Identity() backend.Identity {
	e.identity.once.Do(e.recordRun)
	id := e.identity.value
	id.Run.Position = e.store.Fsynced()
	if e.offsite != nil { // A restore that keeps the label has only what was uploaded.
		id.Run.Position = e.offsite.Position()
		id.UploadsLater = !e.offsite.Waits()
	}
	return id
}

// Uploads implements backend.OutboxTarget.Uploads.
func (e *Engine) Uploads() backend.Uploads {
	id := e.Identity()
	u := backend.Uploads{Run: id.Run.ID, Written: id.Run.Position, Uploaded: id.Run.Position}
	if id.UploadsLater {
		u.Written, u.Uploaded = e.offsite.Progress()
	}
	return u
}

// TakeWaiver reports whether the previous run has called LeaveWaiver. It removes the waiver, so that a crash leaves none behind.
func (e *Engine) TakeWaiver() bool {
	if e.offsite != nil { // The run is recorded already.
		return e.Identity().Run.Number != 0 && e.identity.waiver
	}
	stored, _ := e.store.Label() // a label that cannot be read has no waiver
	_, runs := decodeIdentity(stored)
	return len(runs) > 0 && runs[len(runs)-1].Position == waiverPosition && e.Identity().Run.Number != 0
}

// LeaveWaiver stores a waiver for the next run. If that fails, suspects wait for one more run.
func (e *Engine) LeaveWaiver() {
	id := e.Identity()
	if id.Run.Number != 0 { // or this run could not be recorded
		id.Run.Position = waiverPosition
		_ = e.storeIdentity(&id)
	}
}

func (e *Engine) recordRun() {
	stored, err := e.store.Label()
	id, runs := decodeIdentity(stored)
	next := backend.Identity{ID: id, Run: backend.Run{Number: 1, ID: randomID()}}
	if id == 0 {
		next.ID = randomID()
	} else {
		last := &runs[len(runs)-1]
		e.identity.waiver = last.Position == waiverPosition
		last.Position = e.identity.openedAt
		next.Run.Number = last.Number + 1
		next.Earlier = runs[max(len(runs)-keptRuns, 0):]
	}
	if err == nil {
		err = e.storeIdentity(&next)
	}
	if err != nil {
		e.log.Warn("the identity of the directory cannot be stored, so clients may not notice if it is replaced", "err", err)
		next = backend.Identity{ID: id}
	}
	e.identity.value = next
}

func (e *Engine) storeIdentity(id *backend.Identity) error {
	b := wire.AppendUvarint(wire.AppendUint64([]byte{identityVersion}, id.ID), uint64(len(id.Earlier)+1))
	for _, r := range id.Earlier {
		b = appendRun(b, r)
	}
	return e.unlessClosed(func() error { return e.store.SetLabel(appendRun(b, id.Run)) })
}

// unlessClosed calls write, which writes a file beside the log.
func (e *Engine) unlessClosed(write func() error) error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return engine.ErrClosed
	}
	e.saving.Add(1) // Close waits for it
	e.mu.Unlock()
	defer e.saving.Done()
	return write()
}

func appendRun(dst []byte, r backend.Run) []byte {
	return wire.AppendUvarint(wire.AppendUint64(wire.AppendUvarint(dst, r.Number), r.ID), r.Position)
}

// decodeIdentity returns the id 0 for a label that is missing or cannot be read.
func decodeIdentity(b []byte) (id uint64, runs []backend.Run) {
	r := wire.NewReader(b)
	version := r.Byte()
	id = r.Uint64()
	for range r.Count(10) {
		runs = append(runs, backend.Run{Number: r.Uvarint(), ID: r.Uint64(), Position: r.Uvarint()})
	}
	if r.Done() != nil || version != identityVersion || len(runs) == 0 {
		return 0, nil
	}
	return id, runs
}

func randomID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return max(binary.LittleEndian.Uint64(b[:]), 1)
}
