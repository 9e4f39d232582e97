package storage

import (
	"encoding/binary"
	"log/slog"
	"sync/atomic"
	"time"
)

// These limit one step of compaction, that is, the copies between two fsyncs. A single record may exceed stepBytes.
const (
	stepBytes   = 512 << 10
	stepRecords = 4096
)

// compactor copies the few live records of a mostly dead segment to the end of the log, so that one old record does not pin the space of
// everything that was written around it.
//
// It reads a record, verifies the checksum, and appends a kindCopy that names the record's home position. After a number of copies it
// appends and fsyncs a kindMove, which makes them valid. When the kindMove is committed, the references move to the copies. The old segment
// then has no references, so the next durable checkpoint frees it like any other. After a crash before that checkpoint, the records exist
// twice: the copies are valid if the kindMove survived, and the originals otherwise. A checkpoint contains the locations of all records
// that it refers to (movedrecords.go).
//
// The work is bounded. The compactor runs only while garbage exceeds half of the live bytes by half a segment, or by four segments in a
// busy log, and it takes the emptiest segment first. It therefore writes at most two bytes for each byte that it frees. Its records go
// through the log like all others, in small steps with one fsync each, so a publish waits for at most one step.
type compactor struct {
	// Fixed after Open.
	logger     *slog.Logger
	dir        *directory
	segments   *segmentTable
	refs       *refCounts
	appender   *appender
	syncer     *syncer
	reclaimer  *reclaimer
	background *background
	pacer      pacer
	wakeup     signal
	shrinks    chan *shrinkRequest // sent by shrink, received by run, never closed; unbuffered

	// Owned by the compactor's goroutine.
	noop       moveRecord    // the reused record of roundTrip
	formatFile File          // FORMAT, opened for syncUnchangedFile; nil until it is needed
	syncTime   time.Duration // the time that the fsyncs of formatFile have taken since detectIdle began

	moved    atomic.Int64             // records moved since Open
	redactor atomic.Pointer[Redactor] // that of a running Log.Scrub
}

// wake makes the compactor look for work. It never blocks.
func (c *compactor) wake() { c.wakeup.send() }

func (c *compactor) movedRecords() int64 { return c.moved.Load() }

// run is the compactor's goroutine. It has no timer, and looks for work only when it is woken.
func (c *compactor) run() {
	defer func() {
		if c.formatFile != nil {
			_ = c.formatFile.Close() // Nothing was written to it.
		}
	}()
	for {
		select {
		case <-c.background.stopped():
			return
		case request := <-c.shrinks:
			c.serveShrink(request)
			continue
		case <-c.wakeup:
		}
		for again := true; again; again = c.detectIdle() {
			s, full := c.reclaimer.victim()
			for s != nil && c.isStable(s, !full) && c.evacuate(s, !full) == nil {
				s, full = c.reclaimer.victim()
			}
		}
	}
}

// probe waits for one record to pass through the log and for one fsync to finish, which is a measure of time that grows with the latency
// of the disk. quiet means that nothing else was appended meanwhile, and ok that there was no error. adds is passed to the appender.
//
// If no other record causes an fsync, probe fsyncs an unchanged file. An fsync of the log would delay publishes, and acks, which need none.
func (c *compactor) probe(adds bool) (quiet, ok bool) {
	syncs := c.syncer.syncCount()
	seq, ok := c.roundTrip(noSync, adds)
	if ok && syncs == c.syncer.syncCount() && !c.syncUnchangedFile() {
		seq, ok = c.roundTrip(syncAfter, adds) // Without any fsync the compactor would spin.
	}
	return seq == c.appender.lastSequence(), ok
}

// roundTrip appends a no-op record, and waits until it is committed and the fsyncs that were asked for up to it have ended. It returns the
// log's last sequence number just after the append.
func (c *compactor) roundTrip(sync durability, adds bool) (seq uint64, ok bool) {
	if c.noop.done == nil {
		c.noop = moveRecord{list: []move{{}}, done: make(chan error, 1)}
	}
	if _, err := c.appender.append(kindMove, 0, sync, adds, &c.noop); err != nil {
		return 0, false
	}
	seq = c.appender.lastSequence()
	return seq, <-c.noop.done == nil
}

// syncUnchangedFile takes at most as long as an fsync of the log, and makes nothing durable. It returns false if the process is out of
// descriptors or the disk fails.
func (c *compactor) syncUnchangedFile() bool {
	if c.formatFile == nil {
		f, err := c.dir.Open(c.dir.join(formatName))
		if err != nil {
			return false
		}
		c.formatFile = f
	}
	var err error
	c.syncTime += c.pacer.measure(func() { err = c.formatFile.Sync() })
	return err == nil
}

// isStable reports whether the records in s are likely to stay live, because none of them lost its references during one probe. Messages
// that are acked right after they are published also leave nearly empty segments, but those empty by themselves before a copy could finish.
func (c *compactor) isStable(s *segment, adds bool) bool {
	before := s.live.Load()
	_, ok := c.probe(adds)
	return ok && s.live.Load() == before
}

// quietProbes is the number of consecutive probes without an append after which a log counts as idle. Fewer would not do: a consumer's acks
// reach the log in batches of hundreds, so one probe fits between two batches, and dozens fit while the consumer waits for a CPU.
const quietProbes = 128

// maxProbes is the number of probes after which a log counts as idle despite appends, unless it has written a quarter of a segment
// meanwhile. Under a light, steady load the compactor would otherwise probe, and fsync, after every record forever.
const maxProbes = 2048

// detectIdle probes whether a busy log has become idle, and then applies the stricter limits of an idle log. It reports whether there is
// garbage to compact under those limits.
func (c *compactor) detectIdle() bool {
	u, full := c.reclaimer.measure()
	if full || !c.reclaimer.hasIdleWork(u) {
		return false
	}
	c.syncTime = 0
	for n := int64(1); n <= quietProbes; n++ {
		if c.reclaimer.countProbes(1) > maxProbes {
			return c.reclaimer.markIdle(idleByLightLoad)
		}
		quiet, ok := c.probe(true)
		if !ok {
			return false
		}
		if !quiet {
			c.pauseProbing(n)
			return false
		}
	}
	return c.reclaimer.markIdle(idleByQuiet)
}

// pauseProbing leaves the disk to the owner's records after n probes. Where fsyncs queue, each confirm would otherwise wait for the fsync
// of a probe. The pause counts as the probes that it replaces, so a light load is detected as soon as without it.
func (c *compactor) pauseProbing(n int64) {
	if needsPause(c.syncTime) {
		c.reclaimer.countProbes(n * pauseFactor)
		c.pacer.pause(c.syncTime, nil)
	}
}

// move describes a record to be copied: its home position, its current location, and the location of its copy.
type move struct{ home, at, to Position }

// evacuate copies the live records of s to the end of the log. After an error, some were not copied. If a record is corrupt, evacuate
// excludes s from compaction and returns nil. adds is passed to the appender.
func (c *compactor) evacuate(s *segment, adds bool) error {
	list := c.refs.liveRecordsIn(s)
	var body []byte
	n := 0 // list[:n] have been copied in the current step.

	// The appender counts each copy as a live record of its segment, so that no checkpoint frees the segment before the move is applied.
	unpin := func() {
		for i := range n {
			c.segments.get(list[i].to.segment()).live.Add(-1)
		}
		n = 0
	}
	defer unpin()
	for len(list) > 0 {
		bytes := 0
		for n < min(len(list), stepRecords) && bytes < stepBytes {
			m := &list[n]
			var err error
			body, err = s.readRecord(m.at, m.home, 0, body[:0])
			if err != nil {
				if c.segments.get(s.number) != s {
					return nil // The segment was freed meanwhile.
				}
				if isOutOfDescriptors(err) {
					return asFull(err) // The record is intact, and the next run retries.
				}
				s.unreadable.Store(&err)
				c.dir.files.meter.ReadFailed(err)
				c.logger.Error("cannot compact a segment: a record is unreadable", "err", err)
				return nil
			}
			if r := c.redactor.Load(); r != nil {
				redact(*r, m.home, body)
			}
			m.to, err = c.appender.append(kindCopy, 0, noSync, adds, &copyRecord{m.home, body})
			if err != nil {
				return err
			}
			bytes += recordSize(len(body) + homeBytes)
			n++
		}
		step := &moveRecord{list: list[:n], done: make(chan error, 1)}
		if _, err := c.appender.append(kindMove, 0, syncAfter, adds, step); err != nil {
			return err
		}
		if err := <-step.done; err != nil {
			return err
		}
		c.moved.Add(int64(n))
		rest := list[n:]
		unpin()
		list = rest
	}
	return nil
}

// copyRecord is the payload of a kindCopy. It is accepted below the watermark, since it will free space.
type copyRecord struct {
	home Position
	body []byte
}

func (c *copyRecord) AppendTo(dst []byte) []byte {
	return append(binary.LittleEndian.AppendUint64(dst, uint64(c.home)), c.body...)
}

// Moves implements Mover.
func (c *copyRecord) Moves() bool { return true }

// moveRecord is the payload of a kindMove.
type moveRecord struct {
	list []move
	done chan error // capacity 1; the committer sends nil when the moves are applied and durable, or the error if they are lost
}

// Moves implements Mover.
func (m *moveRecord) Moves() bool { return true }

func (m *moveRecord) AppendTo(dst []byte) []byte {
	for _, r := range m.list {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.home))
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.to))
	}
	return dst
}
