package offsite

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/klauspost/compress/s2"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/storage"
)

// A writer whose uploads follow each other without a gap would always be ahead of a newcomer's claim. So after maxBurst of them it pauses
// for the time of pauseUploads uploads.
const (
	maxBurst     = 32
	pauseUploads = 3
	maxPause     = 3 * time.Second
)

// links is the end of the chain, as its writer knows it.
type links struct {
	head   *link          // the last link of this run; nil until it is opened
	cursor logcopy.Cursor // where the next link begins
	jumps  bool           // that is the mark of a base, and not the end of head
	wanted uint64         // the chain must get the records up to this sequence number

	began, ended time.Time // the last upload
	burst        int
	notBefore    time.Time

	buffer     []byte
	compressor *s2.Writer
}

// hasBacklog reports whether records that are wanted remain after the last upload.
func (s *links) hasBacklog() bool { return s.cursor.Next <= s.wanted }

// openRun writes the link that follows the claim. It has no records.
func (u *Uploader) openRun(ctx context.Context, c client) error {
	p, n, now := u.place, &u.dir.note, u.now()
	number := p.claim + 1
	var l link
	if p.head != nil {
		l = p.head.successor(number)
	} else {
		u.log.Info("the bucket has no backup under this prefix, so a new one is started")
		l = link{
			Number: number, Chain: randomID(), Floor: number, From: logcopy.Beginning, End: logcopy.Beginning,
			Base: base{First: number, Mark: logcopy.Beginning, Time: now},
		}
		l.set(incomplete, u.dir.HasData)
		*n = note{Chain: l.Chain, Repairs: u.dir.Repairs}
		n.writesAlone(u.dir.End.Next)
	}
	if l.is(incomplete) && u.dir.End.Next < l.End.Next { // The directory was restored from an earlier link, and must match this one.
		l.From = u.dir.End
		l.End = u.dir.End
	}
	needsBase := l.is(incomplete) || u.dir.Repaired || p.partial
	upToDate := !needsBase && u.dir.LastData < l.End.Next
	l.Run = u.run
	l.Opened = number
	l.Time = now
	l.Label = u.label()
	l.set(waits, u.opts.Wait)
	l.set(lossless, u.opts.Wait && (upToDate || l.is(lossless) && n.Waited))
	l.set(rewound, l.is(rewound) && !upToDate || u.dir.Rewound)

	// The note comes first. In the other order a crash would leave a link of a run that the directory does not know.
	n.addRun(u.run)
	n.Shared = max(n.Shared, l.End.Next) // After a restore from an earlier link, this one ends beyond what the directory had shared.
	if err := u.saveNote(); err != nil {
		return err
	}
	if err := u.ownership.checkLease(ctx); err != nil {
		return err
	}
	if err := c.create(ctx, LinkName(number), l.encode()); err != nil {
		return err
	}
	u.stored.Store(number)
	opened := note{Chain: l.Chain, Number: number, Repairs: n.Repairs, Waited: n.Waited, Runs: []uint64{u.run}}
	if err := u.follower.SetNote(opened.encode()); err != nil {
		return fmt.Errorf("write the file BUCKET: %w", err)
	}
	*n = opened
	u.links = links{head: &l, cursor: l.End, wanted: u.dir.LastData, compressor: newCompressor(nil)}
	u.bases.needed = needsBase
	u.prune.floor.Store(l.Floor)
	if !needsBase {
		u.follower.Stored(l.End)
	}
	u.follower.SetStalled(false)
	u.status.noteSuccess()
	if u.hasHeartbeat() && u.ownership.root == u {
		u.ownership.beginHeartbeat(u.previous.series, p.claim)
	}
	return nil
}

// successor returns an empty link that follows l.
func (l *link) successor(number uint64) link {
	next := *l
	next.Number = number
	next.Before = l.hash
	next.From = l.End
	next.Label = nil
	next.records = nil
	next.set(jumps, false)
	if !l.is(incomplete) {
		next.Good = l.Number
	}
	return next
}

// label returns nil if the label cannot be read. A restore then keeps an earlier one, and clients notice the change.
func (u *Uploader) label() []byte {
	label, _ := u.store.Label()
	return label
}

// uploadAll writes links until one has closed the run.
func (u *Uploader) uploadAll(ctx context.Context) error {
	for ctx.Err() == nil {
		closing := u.closing.Load()
		if err := u.tendBases(ctx, closing); err != nil {
			return err
		}
		u.tendRetention(ctx)
		if err := u.noteProgress(); err != nil {
			return err
		}
		at, due := u.nextUpload(closing)
		if !due || at.After(u.client.system.Time()) {
			u.await(ctx, at, due)
			continue
		}
		closed, err := u.upload(ctx, closing)
		if err != nil {
			return err
		}
		if closed {
			return u.checkClosed(ctx)
		}
	}
	return ctx.Err()
}

// noteProgress updates the lag, and ends the start once the chain has caught up with the directory.
func (u *Uploader) noteProgress() error {
	switch {
	case u.bases.isMissing() || u.links.hasBacklog():
		u.status.fallBehind()
		return nil
	case u.follower.Demand() == logcopy.None:
		u.status.catchUp(time.Time{})
	default:
		u.status.fallBehind()
	}
	if u.hasCaughtUp() {
		return nil
	}
	if n := &u.dir.note; n.Waited != u.opts.Wait {
		n.Waited = u.opts.Wait
		if err := u.saveNote(); err != nil {
			return err
		}
	}
	close(u.caughtUp)
	return nil
}

// nextUpload returns when the next link is due.
func (u *Uploader) nextUpload(closing bool) (at time.Time, due bool) {
	s, demand := &u.links, u.follower.Demand()
	interval := cmp.Or(u.opts.Interval, defaultInterval)
	if demand == logcopy.Awaited {
		interval = cmp.Or(u.opts.Interval, awaitedInterval)
	}
	if u.hurried.Load() || closing {
		interval = min(interval, awaitedInterval)
	}
	switch {
	case u.bases.ready != nil:
	case u.bases.needed, u.bases.isMissing() && u.opts.Wait: // With Wait the last link stays the one that can be restored.
		return at, false
	case s.jumps, s.hasBacklog(), demand == logcopy.Large, closing && !u.bases.isMissing():
	case demand == logcopy.None:
		return at, false
	default:
		at = s.began.Add(interval)
	}
	if s.notBefore.After(at) {
		at = s.notBefore
	}
	return at, true
}

// await returns when there may be work: at the time at if a link is due, or when a base or retention is due on the broker's clock.
func (u *Uploader) await(ctx context.Context, at time.Time, due bool) {
	wake := func() { chans.Notify(u.wake) }
	if due {
		defer u.client.system.At(at, wake)()
	}
	if next := earliest(u.nextBase(), u.nextRetention()); !next.IsZero() {
		defer u.clock.AfterFunc(next.Sub(u.now()), wake)()
	}
	select {
	case <-u.wake:
	case <-u.follower.Changed():
	case <-ctx.Done():
	}
}

// earliest returns the earlier of two times, of which a zero one is never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// upload writes the next link, if there is anything to say. It reports whether that has closed the run.
func (u *Uploader) upload(ctx context.Context, closing bool) (closed bool, _ error) {
	s, began := &u.links, u.client.system.Time()
	l := s.head.successor(s.head.Number + 1)
	stillRewound := l.is(rewound) && u.store.Restored() // before the records are read, which then include the owner's reaction
	wanted, failed := u.follower.Sync()
	s.wanted = max(s.wanted, wanted)
	if failed != nil && (s.jumps || u.bases.ready != nil || !s.hasBacklog()) {
		return false, failed
	}
	closing = closing && failed == nil
	if !s.hasBacklog() && !s.jumps && u.bases.ready == nil && !closing { // The last link has taken these records along.
		return false, nil
	}
	if u.opts.Wait {
		defer u.blockAfter(notReadyLag)()
	}
	records, end, err := u.readRecords(ctx)
	if err == nil && len(records) == 0 && s.hasBacklog() {
		err = fmt.Errorf("the log has no record after sequence %d", s.cursor.Next-1)
	}
	if err != nil {
		err = u.afterReadError(ctx, err) // the gap needs a base even if the fsync has failed too
		return false, cmp.Or(failed, err)
	}
	if cap(records) <= 2*u.tuning.LinkBytes {
		s.buffer = records
	}
	l.Time = u.now()
	l.From = s.cursor
	l.End = end
	l.Floor = u.prune.floor.Load()
	l.set(jumps, s.jumps)
	l.set(incomplete, u.bases.isMissing())
	if s.hasBacklog() {
		l.Weight += uint64(len(records)) + u.tuning.linkWeight(&l.Base)
	}
	named := u.bases.nameIn(&l, len(records) < u.tuning.LinkBytes)
	whole := l.End.Next > s.wanted && !l.is(incomplete)
	closed = closing && whole
	l.set(lossless, closed || u.opts.Wait && (whole || l.is(lossless)))
	l.set(rewound, l.is(rewound) && (stillRewound || !whole))
	if named || closed {
		l.Label = u.label()
	}
	if l.From != l.End {
		l.records = s.compress(records)
	}
	if err := u.storeLink(ctx, &l, began); err != nil {
		return false, err
	}
	if named {
		u.afterBase()
	}
	if whole {
		u.status.catchUp(began)
	}
	return closed, failed // The disk may be about to go, so what it has fsynced was uploaded even after a failure.
}

// readRecords reads the records of the next link. It waits for a file descriptor as long as storeLink would wait for the bucket.
func (u *Uploader) readRecords(ctx context.Context) ([]byte, logcopy.Cursor, error) {
	for {
		records, end, err := u.follower.Read(u.links.buffer[:0], u.links.cursor, u.tuning.LinkBytes)
		if !errors.Is(err, storage.ErrNoDescriptor) || ctx.Err() != nil {
			return records, end, err
		}
		u.status.fallBehind()
		u.status.noteFailure(err)
		u.client.sleep(ctx, maxBackoff)
	}
}

// afterReadError arranges for a base to bridge records that cannot be read, if that is possible.
func (u *Uploader) afterReadError(ctx context.Context, err error) error {
	if ctx.Err() != nil || u.opts.Wait && u.hasCaughtUp() {
		return fmt.Errorf("read the log for its upload: %w", err)
	}
	u.log.Warn("the log no longer has all that the bucket lacks, so a full backup is needed", "err", err)
	u.bases.needed = true
	return nil
}

func (s *links) compress(records []byte) []byte {
	var out bytes.Buffer
	s.compressor.Reset(&out)
	_, _ = s.compressor.Write(records) // A bytes.Buffer returns no error.
	_ = s.compressor.Close()
	s.compressor.Reset(nil)
	return out.Bytes()
}

// storeLink uploads l, and releases the confirms that have waited for it.
func (u *Uploader) storeLink(ctx context.Context, l *link, began time.Time) error {
	u.status.fallBehind()
	data := l.encode()
	l.records = nil
	if err := u.awaitLease(ctx); err != nil {
		return err
	}
	if err := u.retrying().create(ctx, LinkName(l.Number), data); err != nil {
		return err
	}
	u.stored.Store(l.Number)
	s := &u.links
	s.head = l
	s.cursor = l.End
	s.jumps = false
	if !l.is(incomplete) {
		u.uploaded.Store(l.End.Next - 1)
	}
	u.follower.Stored(l.End)
	u.follower.SetStalled(false)
	u.status.noteSuccess()
	s.pace(began, u.client.system.Time())
	return nil
}

// awaitLease blocks while the lease has lapsed, since some stores would let a link overwrite a claim. A start waits only so long.
func (u *Uploader) awaitLease(ctx context.Context) error {
	if u.holdsUpStart() {
		return u.ownership.checkLease(ctx)
	}
	return u.ownership.await(ctx, u.ownership.Lapsed)
}

// blockAfter reports the log as blocked from d on, until the result is called.
func (u *Uploader) blockAfter(d time.Duration) (end func()) {
	blocked := make(chan struct{})
	stop := u.client.system.AfterFunc(d, func() {
		u.ownership.setLate(true)
		u.block(true)
		close(blocked)
	})
	return func() {
		if !stop() {
			<-blocked
			u.block(false)
			u.ownership.setLate(false)
		}
	}
}

// pace records the time of an upload, and schedules the pause that ends a burst.
func (s *links) pace(began, ended time.Time) {
	took := ended.Sub(began)
	s.burst++
	if began.Sub(s.ended) >= took/2 {
		s.burst = 0
	}
	if s.burst == maxBurst {
		s.burst = 0
		s.notBefore = ended.Add(min(pauseUploads*took, maxPause))
	}
	s.began = began
	s.ended = ended
}
