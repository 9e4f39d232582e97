package offsite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/storage"
)

// A failed base may have uploaded most of the backlog, so the next attempt waits.
const (
	minBaseBackoff = time.Minute
	maxBaseBackoff = time.Hour
)

// bases is the state of the bases of a run. A base is uploaded beside the links, and counts once a link names it. Most only shorten a
// restore. A required one takes the place of records that the chain lacks, and the links that follow it are incomplete until it is named.
type bases struct {
	needed   bool        // a required base has yet to begin
	required bool        // the base that is running or ready is required
	running  *baseUpload // nil: none
	ready    *base       // uploaded, and not named yet
	weight   uint64      // link.Weight when that base began
	tidy     bool        // the last base that was begun is named, so the bucket has no abandoned one after it

	lost bool // a check has found that the bucket lacks something that a restore needs

	backoff time.Duration
	retryAt time.Time // on the broker's clock
}

// baseUpload is the goroutine of one base.
type baseUpload struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the other fields are set
	base   base
	err    error
}

// linkWeight returns what a link weighs in addition to its records, and so how many small links a restore reads at most. A small base is
// cheap, and follows 1,024 links. A larger one waits for a link for each 8 KiB of it, up to 8,192 links. Beyond that it waits for a link
// for each 32 KiB, which a restore reads in about the same time.
func (t *Tuned) linkWeight(b *base) uint64 {
	due, weight := max(b.Bytes, uint64(t.BaseBytes)), uint64(t.LinkWeight)
	fewest := max(uint64(t.BaseBytes)/weight, 1)
	return max(due/max(fewest, min(8*b.Bytes/weight, 8*fewest), 2*b.Bytes/weight), 1)
}

// isMissing reports whether the chain lacks a required base.
func (b *bases) isMissing() bool { return b.needed || b.required }

// wait waits for the goroutine, whose context has ended.
func (b *bases) wait() {
	if b.running != nil {
		<-b.running.done
	}
}

// nameIn makes l name the base that is ready, if l reaches its mark or can jump there. exhausted says that the log has no more after l.
func (b *bases) nameIn(l *link, exhausted bool) bool {
	if b.ready == nil || l.End.Next < b.ready.Mark.Next && !exhausted {
		return false
	}
	l.Base = *b.ready
	l.Base.Time = l.Time
	if l.End.Next < l.Base.Mark.Next { // The mark is at the beginning of an empty segment, and an end record never goes alone.
		l.From = l.Base.Mark
		l.End = l.Base.Mark
		l.Base.First = l.Number
		l.set(jumps, true)
	}
	l.Weight -= b.weight
	l.set(incomplete, false)
	return true
}

// afterBase is called when a link has named the base.
func (u *Uploader) afterBase() {
	if u.bases.required {
		u.log.Info("the bucket has a full backup", "bytes", u.bases.ready.Bytes)
	}
	u.bases = bases{tidy: true}
	u.checks.due = true // Its first parts may be hours old.
	u.status.noteBase("")
	if u.dir.Repaired {
		u.dir.note.Repairs = u.dir.Repairs
		if u.saveNote() == nil { // Otherwise the next start writes another base.
			u.follower.ForgetRepair()
			u.dir.Repaired = false
		}
	}
}

// nextBase returns when the next base is due on the broker's clock, or the zero time.
func (u *Uploader) nextBase() (at time.Time) {
	b, head, erased := &u.bases, u.links.head, u.erasure.Load()
	switch {
	case b.running != nil || b.ready != nil:
		return at
	case !b.needed && u.hurried.Load():
		return at
	case b.needed || b.lost || head.Weight > max(head.Base.Bytes, uint64(u.tuning.BaseBytes)):
		at = time.Unix(0, 0)
	case head.Base.Time.After(u.now().Add(maxClockSkew)): // A wrong clock would otherwise put off the daily base and retention.
		at = time.Unix(0, 0)
	case erased != nil && head.Base.Mark.Next <= erased.sequence: // Many erasures share one base.
		at = head.Base.Time.Add(min(u.opts.Keep/retentionSteps, baseEvery))
	case head.Weight > 0:
		at = head.Base.Time.Add(baseEvery)
	default:
		return at
	}
	if b.retryAt.After(at) {
		return b.retryAt
	}
	return at
}

// tendBases takes the result of a base that has ended, and begins one that is due.
func (u *Uploader) tendBases(ctx context.Context, closing bool) error {
	b := &u.bases
	if err := u.tendChecks(ctx, closing); err != nil {
		return err
	}
	if closing && b.lost { // The last link must not say that the bucket has everything. No confirm waits for it any more.
		b.lost = false
		b.needed = true
	}
	if b.needed && b.running != nil { // The records after its mark may be gone too.
		b.running.cancel()
		b.wait()
		b.running = nil
	}
	if b.needed {
		b.ready = nil
	}
	var err error
	if r := b.running; r != nil {
		if _, ended := chans.Await(chans.Ended, r.done); !ended {
			return nil
		}
		r.cancel()
		b.running = nil
		err = r.err
		if err == nil {
			b.ready = &r.base
		}
	} else if at := u.nextBase(); !at.IsZero() && (!at.After(u.now()) || closing && b.needed) {
		err = u.beginBase(ctx)
	}
	if err == nil {
		return nil
	}
	err = fmt.Errorf("upload a full backup: %w", err)
	b.needed = b.isMissing()
	if ctx.Err() != nil || b.needed && (closing || u.opts.Wait) {
		return err
	}
	u.status.noteBaseFailure(err)
	b.backoff = min(max(2*b.backoff, minBaseBackoff), maxBaseBackoff)
	b.retryAt = u.now().Add(b.backoff)
	if b.needed {
		u.follower.Hold(logcopy.Cursor{})
	}
	return nil
}

// beginBase starts the goroutine of a base. For a required one it first moves the links to the mark.
func (u *Uploader) beginBase(ctx context.Context) error {
	b, s := &u.bases, &u.links
	var pinned *storage.Pinned
	var state io.WriterTo
	if b.needed {
		u.follower.Hold(logcopy.Beginning) // A checkpoint must not free what follows the mark.
		var err error
		pinned, state, err = u.pin(ctx)
		if err != nil {
			return err
		}
		u.log.Info("uploading a full backup to the bucket")
		s.cursor = logcopy.MarkOf(pinned)
		s.jumps = true
		u.follower.Hold(s.cursor)
		b.needed = false
		b.required = true
	}
	ctx, cancel := context.WithCancel(ctx)
	next, from := s.head.Number+1, s.cursor
	r := &baseUpload{cancel: cancel, done: make(chan struct{}), base: base{Number: next, ID: randomID(), First: next}}
	b.running = r
	b.weight = s.head.Weight
	named, tidy := s.head.Base.Number, b.tidy
	b.tidy = false
	go func() { // The Uploader stops it and waits.
		defer chans.Notify(u.wake)
		defer close(r.done)
		if !tidy { // Retention comes only after a complete base, so failed attempts would pile up. It gets what is missed here.
			_ = u.client.deleteBases(ctx, named+1, next)
		}
		if pinned == nil {
			pinned, state, r.err = u.pinAfter(ctx, from)
		}
		if r.err == nil {
			r.err = u.writeBase(ctx, &r.base, pinned, state)
		}
	}()
	return nil
}

// pinAfter pins a state whose mark is not before from, so that the next link is the first that the base needs. Records are uploaded when
// they are fsynced, which can be before they are committed.
func (u *Uploader) pinAfter(ctx context.Context, from logcopy.Cursor) (*storage.Pinned, io.WriterTo, error) {
	for {
		pinned, state, err := u.pin(ctx)
		if err != nil || logcopy.MarkOf(pinned).Next >= from.Next {
			return pinned, state, err
		}
		pinned.Unpin()
	}
}

// writeBase uploads the parts of a base, completes b, and unpins.
func (u *Uploader) writeBase(ctx context.Context, b *base, pinned *storage.Pinned, state io.WriterTo) error {
	c := u.client
	reported := false
	c.givesUp = func(err *requestError, after time.Duration) bool {
		if after < problemLag {
			u.status.noteFailure(err)
		} else if !reported { // The store may take the links and refuse only larger objects, which the lag does not show.
			reported = true
			u.status.noteBaseFailure(err)
		}
		// The pinned segments must not keep a disk full.
		return u.startGivesUp(err, after) || after >= startRetryTime && u.store.Scarce()
	}
	parts := &partWriter{ctx: ctx, client: c, base: b, size: u.tuning.PartBytes, progress: newProgress(c, "still uploading a full backup")}
	compressor := newCompressor(parts)
	b.Mark = logcopy.MarkOf(pinned)
	err := pinned.Backup(state, countingWriter{ctx, compressor, &b.Bytes})
	pinned.Unpin()
	if err == nil {
		err = compressor.Close()
	}
	if err == nil {
		err = parts.flush()
	}
	if parts.err != nil { // Backup keeps only the text of such an error.
		return parts.err
	}
	if _, isCorrupt := errors.AsType[*storage.CorruptError](err); isCorrupt {
		return fmt.Errorf("%w; find that message with Browse and Cancel it, or use Repair", err)
	}
	return err
}

// countingWriter counts the bytes that it passes on, until ctx ends.
type countingWriter struct {
	ctx   context.Context
	to    io.Writer
	bytes *uint64
}

func (w countingWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	*w.bytes += uint64(len(p))
	return w.to.Write(p)
}

// partWriter cuts a stream into the objects of a base.
type partWriter struct {
	ctx      context.Context
	client   client
	base     *base
	size     int
	progress *progress
	part     []byte
	err      error
}

func (w *partWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := min(len(rest), w.size-len(w.part))
		w.part = append(w.part, rest[:n]...)
		rest = rest[n:]
		if len(w.part) < w.size {
			break
		}
		if err := w.flush(); err != nil {
			return 0, err
		}
		w.part = make([]byte, 0, w.size) // The Bucket may keep the last one.
	}
	return len(p), nil
}

func (w *partWriter) flush() error {
	if len(w.part) > 0 && w.err == nil {
		name := w.base.partName(w.base.Parts)
		w.err = w.client.create(w.ctx, name, w.part)
		if errors.Is(w.err, errReplaced) { // No other writer has this random name.
			w.err = corrupt(name, "it is not what was uploaded")
		}
		w.base.Parts++
		w.progress.add(len(w.part))
	}
	return w.err
}
