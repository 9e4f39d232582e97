package offsite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"time"

	"github.com/klauspost/compress/s2"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/storage"
)

// Restored describes the state that Restore has reached.
type Restored struct {
	Time     time.Time
	Lossless bool // nothing that was confirmed by then is missing
}

// Restore implements bourse.RestoreBucket. Its errors are those of the broker.
func Restore(ctx context.Context, path string, b Bucket, at time.Time) (Restored, error) {
	log := slog.New(slog.DiscardHandler)
	l, err := restore(guard.Guard{Log: log}.Shield(ctx), newClient(b, log).patiently(), path, at)
	if err != nil {
		return Restored{}, errtext.Errorf("restore %s: %w", path, BrokerError(err))
	}
	return Restored{Time: l.Time, Lossless: l.is(lossless)}, nil
}

// Folders returns the names of the folders directly below prefix. It retries as Restore does.
func Folders(ctx context.Context, b Bucket, prefix string) ([]string, error) {
	return newClient(b, slog.New(slog.DiscardHandler)).patiently().folders(ctx, prefix)
}

// BrokerError gives an error of this package the sentinel of the broker.
func BrokerError(err error) error {
	for _, m := range [...]struct{ from, to error }{
		{engine.ErrForeignDir, nil}, {engine.ErrInvalid, nil}, {engine.ErrNotFound, nil}, {engine.ErrStorage, nil},
		{context.Canceled, nil}, {context.DeadlineExceeded, nil},
		{storage.ErrLocked, engine.ErrDirInUse}, {storage.ErrForeign, engine.ErrForeignDir}, {storage.ErrDiskFull, engine.ErrDiskFull},
	} {
		switch {
		case isRequestError(err) || !errors.Is(err, m.from): // The errors of a Bucket may match anything.
		case m.to == nil:
			return err
		default:
			return fmt.Errorf("%w: %w", m.to, err)
		}
	}
	return fmt.Errorf("%w: %w", engine.ErrStorage, err)
}

func restore(ctx context.Context, c client, path string, at time.Time) (*link, error) {
	head, err := c.linkFor(ctx, at)
	if err != nil {
		return nil, err
	}
	dir, err := logcopy.LockDir(TuningOf(c.bucket).FS, path)
	if errors.Is(err, storage.ErrForeign) {
		return nil, fmt.Errorf("%w: the directory must be empty: %s", fs.ErrExist, err.Error())
	} else if err != nil {
		return nil, err
	}
	defer dir.Close()
	if s, err := dir.Survey(); s.HasLog {
		return nil, fmt.Errorf("%w: the directory must be empty, but has the data of a broker", fs.ErrExist)
	} else if err != nil {
		return nil, err
	}
	d := newDownload(c, dir)
	target := func(newer *link) (*link, error) {
		head = newer
		return c.restorable(ctx, head)
	}
	if at.IsZero() {
		err = d.reachNewest(ctx, head, target)
	} else {
		err = d.reachOf(ctx, head, target)
	}
	if err == nil {
		// The broker may go on writing after any link, so the copy counts as rewound, and gets no label.
		n := note{Chain: head.Chain, Number: head.Number, Restored: head.hash, Past: !at.IsZero()}
		err = dir.Finish(nil, n.encode(), true)
	}
	if err != nil {
		_ = dir.Clear() // This only frees the space.
	}
	return d.last, d.blameRetention(ctx, err)
}

// linkFor returns the last link that was written by that time, or the last of all for the zero time.
func (c client) linkFor(ctx context.Context, at time.Time) (*link, error) {
	number, err := c.newest(ctx)
	if err != nil {
		return nil, err
	}
	top, err := c.nearest(ctx, 1, number)
	switch {
	case err != nil:
		return nil, err
	case top.link == nil && top.damage == nil:
		return nil, fmt.Errorf("%w: the bucket has no backup under this prefix", engine.ErrNotFound)
	case top.link == nil || top.damage != nil && at.IsZero():
		return nil, top.explain()
	case top.link.precedesFirstBase():
		return nil, fmt.Errorf("%w: the first backup in the bucket was never completed", engine.ErrNotFound)
	case at.IsZero():
		return top.link, nil
	}
	return c.linkAt(ctx, top, at)
}

// linkAt is linkFor for a time that is not zero.
func (c client) linkAt(ctx context.Context, top found, at time.Time) (*link, error) {
	isKept := func(l *link) (bool, error) {
		if l.precedesFirstBase() || l.Base.First == top.link.Base.First {
			return !l.precedesFirstBase(), nil
		}
		lacks, err := c.lacksBase(ctx, l) // Floor is not enough, since retention writes no link.
		return !lacks, err
	}
	f, err := c.lastAt(ctx, top, at)
	kept := false
	if f.link != nil {
		kept, err = isKept(f.link)
	}
	switch {
	case err != nil:
		return nil, err
	case kept && f.damage != nil && !f.link.Time.Equal(at):
		return nil, f.explain()
	case kept:
		return f.link, nil
	}
	_, oldest, err := c.bisect(ctx, top.link, isKept)
	if err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("%w: the oldest state in the bucket is that of %s", engine.ErrNotFound, showTime(oldest.Time))
}

// restorable returns the last link up to l that can be restored.
func (c client) restorable(ctx context.Context, l *link) (*link, error) {
	if l == nil || l.precedesFirstBase() {
		return nil, errMissing
	}
	if !l.is(incomplete) {
		return l, nil
	}
	return c.header(ctx, l.Good)
}

// download restores a chain into a directory, and can then follow it to a later link.
type download struct {
	client   client
	dir      logcopy.Dir
	progress *progress
	records  *s2.Reader

	wanted *link // that reach was last asked for
	last   *link // that the directory has; nil: it has none
	label  []byte
}

// errJump means that the chain goes on from another base.
var errJump = fmt.Errorf("%w: a link does not continue the one before it", ErrCorrupt)

// maxDownloads limits how often a restore starts over because retention has overtaken it.
const maxDownloads = 3

func newDownload(c client, dir logcopy.Dir) *download {
	return &download{
		client: c.within(transferRetryTime), dir: dir, records: newDecompressor(nil),
		progress: newProgress(c, "still restoring from the bucket"),
	}
}

// reachOf restores the link that target returns for head.
func (d *download) reachOf(ctx context.Context, head *link, target func(head *link) (*link, error)) error {
	l, err := target(head)
	if err != nil {
		return err
	}
	return d.reach(ctx, l)
}

// reachNewest is reachOf, and then catches up once with what has been added meanwhile.
func (d *download) reachNewest(ctx context.Context, head *link, target func(head *link) (*link, error)) error {
	for n := 1; ; n++ {
		failed := d.reachOf(ctx, head, target)
		if failed != nil && (!errors.Is(failed, errMissing) || n == maxDownloads) {
			return failed
		}
		newer, err := d.client.head(ctx)
		switch {
		case err != nil:
			return err
		case newer == nil || newer.hash == head.hash:
			return failed
		case failed == nil:
			return d.reachOf(ctx, newer, target)
		}
		head = newer
	}
}

// reach makes the directory's log end with l.
func (d *download) reach(ctx context.Context, l *link) error {
	d.wanted = l
	if d.last != nil && d.last.Number <= l.Number {
		err := d.appendLinks(ctx, d.last.Number+1, l)
		if !errors.Is(err, errJump) && !errors.Is(err, errMissing) {
			return err
		}
	}
	d.last = nil
	err := d.restoreBase(ctx, &l.Base)
	if errors.Is(err, ErrCorrupt) && !errors.Is(err, errMissing) { // An answer may have been cut short, and a part has no checksum.
		err = d.restoreBase(ctx, &l.Base)
	}
	if err != nil {
		return err
	}
	err = d.appendLinks(ctx, l.Base.First, l)
	if errors.Is(err, ErrCorrupt) {
		err = found{link: d.last, damage: err}.explain()
		d.last = nil
	}
	return err
}

// blameRetention returns errExpired in place of err if the missing object has only expired, since the bucket is not corrupt then.
func (d *download) blameRetention(ctx context.Context, err error) error {
	if !errors.Is(err, errMissing) || d.wanted == nil {
		return err
	}
	head, _ := d.client.head(ctx)
	if head == nil || head.Base.First <= d.wanted.Base.First {
		return err
	}
	if expired, _ := d.client.lacksBase(ctx, d.wanted); expired { // Retention deletes the oldest objects first.
		return errExpired
	}
	return err
}

func (d *download) restoreBase(ctx context.Context, b *base) error {
	if err := d.dir.Clear(); err != nil {
		return err
	}
	parts := d.client.prefetch(ctx, b.Parts, b.Bytes, b.partName, d.progress)
	defer parts.close()
	var archive io.Reader
	if b.Parts > 0 {
		archive = io.LimitReader(newDecompressor(parts), int64(b.Bytes))
	}
	mark, err := d.dir.Restore(archive)
	switch {
	case err != nil && parts.err != nil && !errors.Is(parts.err, io.EOF):
		return parts.err
	case isInvalidData(err):
		return corrupt(b.prefix(), "%v", err)
	case err == nil && mark != b.Mark:
		return corrupt(b.prefix(), "it has the content of another base")
	}
	return err
}

// isInvalidData reports whether err blames what was downloaded, and not the disk.
func isInvalidData(err error) bool {
	_, inArchive := errors.AsType[*storage.BackupError](err)
	_, inCheckpoint := errors.AsType[*storage.CorruptError](err)
	return inArchive || inCheckpoint || errors.Is(err, logcopy.ErrRecords) ||
		errors.Is(err, s2.ErrCorrupt) || errors.Is(err, s2.ErrCRC) || errors.Is(err, s2.ErrUnsupported) || errors.Is(err, s2.ErrTooLarge)
}

// appendLinks appends the links from the number first to target.
func (d *download) appendLinks(ctx context.Context, first uint64, target *link) error {
	weight := target.Weight
	if d.last != nil && d.last.Base == target.Base {
		weight -= d.last.Weight
	}
	objects := d.client.prefetch(ctx, target.Number+1-first, weight, func(i uint64) string { return LinkName(first + i) }, d.progress)
	defer objects.close()
	for number := first; number <= target.Number; number++ {
		data, err := objects.object()
		if err != nil {
			return err
		}
		l, err := d.client.decodeOrReread(ctx, number, data)
		if err == nil && !l.is(isClaim) {
			err = d.appendLink(l)
		}
		if err != nil {
			return err
		}
	}
	if d.last == nil || d.last.hash != target.hash {
		return corrupt(LinkName(target.Number), "it has changed during the restore")
	}
	return nil
}

func (d *download) appendLink(l *link) error {
	switch {
	case d.last == nil:
	case l.Before != d.last.hash:
		return corrupt(LinkName(l.Number), "it belongs to another chain than the link before it")
	case l.is(jumps):
		return errJump
	}
	d.records.Reset(bytes.NewReader(l.records))
	end, err := d.dir.Append(l.From, d.records)
	switch {
	case isInvalidData(err):
		return corrupt(LinkName(l.Number), "%v", err)
	case err != nil:
		return err
	case end.Next < l.End.Next:
		return corrupt(LinkName(l.Number), "its records end at sequence %d in place of %d", end.Next, l.End.Next)
	}
	if len(l.Label) > 0 {
		d.label = bytes.Clone(l.Label)
	}
	d.last = l
	return nil
}
