package bourse

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// checkpoint is the state of all shards of a local engine. It is written while the shards go on working. Its format:
//
//	version  1 byte
//	count    uvarint
//	shards   for each: id, then the snapshot in pieces, each with its length before it, and a length of 0
//
// A snapshot is written in pieces because its length is not known in advance. The log adds a checksum.
type checkpoint struct {
	shards []savedShard
	bytes  int64 // written
}

type savedShard struct {
	id    uint64
	state io.WriterTo
}

const checkpointVersion = 1

// WriteTo implements io.WriterTo. Calling it again writes everything again.
func (c *checkpoint) WriteTo(w io.Writer) (int64, error) {
	p := pieces{w: w}
	p.plain(wire.AppendUvarint([]byte{checkpointVersion}, uint64(len(c.shards))))
	for _, s := range c.shards {
		p.plain(wire.AppendUvarint(nil, s.id))
		if _, err := s.state.WriteTo(&p); err != nil && p.err == nil {
			p.err = err
		}
		p.plain([]byte{0})
	}
	c.bytes = p.n
	return p.n, p.err
}

// pieces writes each slice that it gets with its length before it.
type pieces struct {
	w   io.Writer
	n   int64
	err error // the first; nothing is written after it
}

func (p *pieces) plain(b []byte) {
	if p.err != nil {
		return
	}
	n, err := p.w.Write(b)
	p.n += int64(n)
	p.err = err
}

// Write implements io.Writer.
func (p *pieces) Write(b []byte) (int, error) {
	if len(b) > 0 {
		p.plain(wire.AppendUvarint(nil, uint64(len(b))))
		p.plain(b)
	}
	if p.err != nil {
		return 0, p.err
	}
	return len(b), nil
}

// scanCheckpoint calls fn for each snapshot in a checkpoint. fn need not read all of it. An error of fn ends the scan.
func scanCheckpoint(from io.Reader, fn func(shard uint64, state io.Reader) error) error {
	r := bufio.NewReaderSize(from, machine.PieceBytes)
	malformed := errors.Join(ErrStorage, errorf("checkpoint: %w", wire.ErrMalformed))
	bad := func(err error) error {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return malformed
		}
		return err
	}
	version, err := r.ReadByte()
	switch {
	case err != nil:
		return bad(err)
	case version != checkpointVersion:
		return errorf("%w: checkpoint of version %d, this binary reads %d", ErrForeignDir, version, checkpointVersion)
	}
	count, err := binary.ReadUvarint(r)
	if err != nil {
		return bad(err)
	}
	seen := make(map[uint64]bool)
	for range count {
		id, err := binary.ReadUvarint(r)
		if err != nil {
			return bad(err)
		}
		if seen[id] {
			return malformed
		}
		seen[id] = true
		state := &joined{r: r}
		if err := fn(id, state); err != nil {
			return bad(err)
		}
		if _, err := io.Copy(io.Discard, state); err != nil {
			return bad(err)
		}
	}
	_, err = r.ReadByte()
	switch {
	case err == nil:
		return malformed
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

// joined reads what pieces wrote, up to the length of 0.
type joined struct {
	r    *bufio.Reader
	left uint64 // unread bytes of the piece
	over bool
}

// Read implements io.Reader. It is io.ErrUnexpectedEOF if the input ends before the length of 0.
func (j *joined) Read(b []byte) (int, error) {
	for j.left == 0 && !j.over {
		n, err := binary.ReadUvarint(j.r)
		if err != nil {
			return 0, cutOff(err)
		}
		j.left, j.over = n, n == 0
	}
	if j.over {
		return 0, io.EOF
	}
	n, err := j.r.Read(b[:min(uint64(len(b)), j.left)])
	j.left -= uint64(n)
	return n, cutOff(err)
}

// cutOff converts io.EOF to io.ErrUnexpectedEOF, where the input must not end.
func cutOff(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// measured is a reader that reports how much is left, see snapshotReader.
type measured struct {
	io.Reader
	left int
}

func (s *measured) Len() int { return s.left }

func (s *measured) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	s.left -= n
	return n, err
}

// Close writes a checkpoint if that costs little. It pays because damage to the log after the newest checkpoint
// prevents the whole directory from opening, while damage before it costs a single message.
//
// A checkpoint costs little if it is no larger than the log that an open would replay without it, or than partingFree
// if that is more. It is never larger than partingMost, which limits the time as well: a disk that writes 20 MB a
// second needs less than half a second. If the disk hangs Close blocks, as it does for the end of the log.
const (
	partingFree = 256 << 10
	partingMost = 8 << 20
	partingEach = 12 // approximate bytes of a checkpoint for each message
)

// closingMark is how Close gets the mark for its checkpoint, which the log only gives on its own goroutine.
type closingMark struct {
	leaves bool // fixed after NewLocalEngine: the directory outlives the engine, and may be written to
	asked  atomic.Pointer[chan storage.Mark]
}

// take sends the mark to Close, if that waits for it. It runs between two batches.
func (p *closingMark) take(store *storage.Log) {
	if asked := p.asked.Swap(nil); asked != nil {
		*asked <- store.Mark() // the channel has room for one
	}
}

// end tells Close that there will be no mark.
func (p *closingMark) end() {
	if asked := p.asked.Swap(nil); asked != nil {
		close(*asked)
	}
}

// part writes the checkpoint of Close, after all shards are closed and no other checkpoint is being written. An error
// is only logged at Debug, because without this checkpoint the next open just replays more.
func (e *localEngine) part() {
	tail := e.store.SinceCheckpoint()
	stats := e.store.Stats()
	most := min(max(tail, partingFree), partingMost)
	e.mu.Lock()
	running := e.running
	state := &checkpoint{}
	for id, had := range e.unopened {
		if had.closed == nil {
			running = false // only the machine of that shard could name its messages
			break
		}
		state.shards = append(state.shards, savedShard{id, had.closed})
	}
	e.mu.Unlock()
	size := stats.Live * partingEach
	if !e.last.leaves || !running || tail == 0 || stats.Failed || stats.Full || stats.Low || size > most {
		return
	}
	asked := make(chan storage.Mark, 1)
	e.last.asked.Store(&asked)
	e.store.Poke()
	mark, ok := <-asked
	if !ok {
		return // the log has failed, and Close returns that error
	}
	if err := e.store.WriteCheckpoint(mark, &frugal{from: state, left: most}); err != nil {
		e.log.Debug("no checkpoint was written by Close", "err", err)
		return
	}
	e.saved.Add(1)
}

// frugal writes what from writes, and fails if that is more than left.
type frugal struct {
	from io.WriterTo
	left int64
	w    io.Writer
}

var errDear = errors.New("the state is larger than what it would save")

// WriteTo implements io.WriterTo.
func (f *frugal) WriteTo(w io.Writer) (int64, error) {
	f.w = w
	return f.from.WriteTo(f)
}

// Write implements io.Writer.
func (f *frugal) Write(b []byte) (int, error) {
	if f.left -= int64(len(b)); f.left < 0 {
		return 0, errDear
	}
	return f.w.Write(b)
}

// load reads the checkpoint once, which verifies it. Each shard reads its own part when it is opened. The log is
// replayed when the first shard is opened, so that its entries need not be kept.
func (e *localEngine) load() error {
	e.unopened = make(map[uint64]*recovered)
	_, err := e.checkpointed(func(shard uint64, state io.Reader) error {
		n, err := io.Copy(io.Discard, state)
		e.unopened[shard] = &recovered{saved: true, bytes: n}
		e.size.Add(n)
		return err
	})
	return err
}

// checkpointed calls scanCheckpoint for the newest checkpoint, if there is one.
func (e *localEngine) checkpointed(fn func(shard uint64, state io.Reader) error) (found bool, err error) {
	r, found, err := e.store.Checkpoint()
	if err != nil || !found {
		return false, err
	}
	defer func() { _ = r.Close() }() // it was only read
	return true, scanCheckpoint(r, fn)
}

// restore gives m its part of the checkpoint, which has that many bytes.
func (e *localEngine) restore(shard uint64, m Machine, bytes int64) error {
	done := errors.New("restored")
	_, err := e.checkpointed(func(id uint64, state io.Reader) error {
		if id != shard {
			return nil
		}
		refs := bodies{store: e.store}
		if err := m.Restore(&refs, &measured{state, int(bytes)}); err != nil {
			return err
		}
		refs.flush()
		return done
	})
	if err == nil {
		err = errorf("shard %d is not in the checkpoint any more", shard)
	} else if errors.Is(err, done) {
		return nil
	}
	if errors.Is(err, ErrForeignDir) || errors.Is(err, ErrStorage) {
		return err
	}
	return storageError(err)
}

// checkpointDue reports whether the log has grown enough for a checkpoint, or one would free space.
func (e *localEngine) checkpointDue() bool {
	return e.store.SinceCheckpoint() >= max(e.every, 8*e.size.Load()) || e.store.Reclaimable() > 0
}

// checkpoint starts to write the state of the machines, unless a checkpoint is already being written. The state is
// captured here, between two batches, and written in the background.
func (e *localEngine) checkpoint() {
	if !e.busy.CompareAndSwap(false, true) {
		return
	}
	state, err := e.capture()
	if state == nil {
		e.busy.Store(false)
		if err != nil {
			e.log.Error("the state cannot be captured for a checkpoint", "err", err)
		}
		return
	}
	mark := e.store.Mark()
	go func() { // ends by itself; Close waits for it
		defer e.saving.Done()
		err := e.store.WriteCheckpoint(mark, state)
		if err == nil {
			e.size.Store(state.bytes)
			e.saved.Add(1)
		}
		e.busy.Store(false)
		if err != nil {
			e.log.Warn("no checkpoint was written", "err", err)
		} else if e.store.Reclaimable() > 0 {
			e.store.Poke() // a checkpoint may have been skipped while busy was set
		}
	}()
}

// capture takes the state of all shards. It returns nil if the engine is being closed, or if a shard was never opened,
// because then no machine knows which messages that shard refers to. If the result is not nil the caller must call
// saving.Done.
func (e *localEngine) capture() (*checkpoint, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, nil
	}
	c := &checkpoint{shards: make([]savedShard, 0, len(e.shards)+len(e.unopened))}
	for id, closed := range e.unopened {
		if closed.closed == nil {
			return nil, nil
		}
		c.shards = append(c.shards, savedShard{id, closed.closed})
	}
	for id, s := range e.shards {
		state, err := s.m.Snapshot()
		if err != nil {
			return nil, err
		}
		c.shards = append(c.shards, savedShard{id, state})
	}
	e.saving.Add(1) // under mu, so that it comes before Close waits
	return c, nil
}
