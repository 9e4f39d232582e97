package storage

import "sync"

// Space describes how much a log can still write. It is for owners that cannot tolerate a rejected record, such as a Raft log, and must
// apply backpressure before the disk is full.
type Space struct {
	Free       int64 // bytes free in the file system; -1: unknown
	Prepared   int64 // preallocated bytes that can take records; not included in Free
	Checkpoint int64 // size of the last checkpoint
	Written    int64 // bytes of records written since Open
	Idle       bool  // all appended records are committed
	Scarce     bool  // see Log.Scarce
}

// gauge measures Space. While the preparer works, the blocks of a file count as neither free nor prepared, or as both. So the last
// measurement stands in for that time.
type gauge struct {
	still sync.Mutex // held by the preparer while it works, and during a measurement; taken before all locks of the log but mu below

	mu   sync.Mutex // guards last; held during Space
	last *Space
}

// Space returns the current figures. Unlike Stats, it takes constant time.
func (l *Log) Space() Space {
	g := &l.gauge
	g.mu.Lock()
	defer g.mu.Unlock()
	exact := g.still.TryLock()
	if exact {
		defer g.still.Unlock()
	}
	free, err := l.fs.Free(l.dir)
	s := Space{Free: free, Checkpoint: l.checkpointBytes.Load(), Written: l.counts.written.Load()}
	l.mu.Lock()
	s.Scarce = l.scarceLocked() || l.full != nil
	s.Idle = l.pending == 0
	if l.current != nil && l.dry.cause == nil { // else prepared blocks have proved to be of no use
		s.Prepared = l.current.size - int64(l.offset)
		for _, list := range [...][]*segment{l.spares, l.free} {
			for _, file := range list {
				s.Prepared += file.length()
			}
		}
	}
	l.mu.Unlock()
	switch {
	case err != nil:
		s.Free = -1
	case exact:
		g.last = new(s)
	case g.last != nil:
		left := g.last.Prepared - (s.Written - g.last.Written)
		s.Free = max(g.last.Free+min(left, 0), 0)
		s.Prepared = max(left, 0)
	}
	return s
}

// Reclaim asks the log to free as much disk space as it can, even under load: it compacts as if it were idle, requests a checkpoint if
// that would free a segment, and rechecks the free space. Reclaim does not block.
func (l *Log) Reclaim() {
	l.busy.Store(false)
	u, full := l.survey()
	if u.free > 0 {
		l.due.Store(int64(u.free))
		l.Poke()
	}
	if u.garbage > l.slack(u, false) || full {
		l.wakeCompactor()
	}
	// An attempt to make a segment that cannot fit would take the last free blocks from others for a moment.
	if free, err := l.fs.Free(l.dir); !full || err != nil || free >= int64(l.opts.SegmentBytes) {
		l.wakePreparer()
	}
}

// DiskSpace returns the bytes available to unprivileged users in the file system of dir, and its total size. The error matches
// errors.ErrUnsupported on systems that do not report them.
func DiskSpace(dir string) (free, total int64, err error) { return diskSpace(dir) }
