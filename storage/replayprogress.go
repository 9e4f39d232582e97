package storage

import "log/slog"

// progressBytes is how much log is replayed between two progress messages. Tests change it.
var progressBytes int64 = 64 << 20

// replayProgress logs how far a replay has come. A short replay logs nothing.
type replayProgress struct {
	log        *slog.Logger
	dir        string
	total      int64  // bytes to be read, including the unused space after the end of the log
	done       int64  // bytes read
	lastLogged int64  // done at the last message
	count      uint64 // records read
}

// newReplayProgress returns the progress of a replay of segments that starts at b.
func newReplayProgress(logger *slog.Logger, dir string, segments chain, b replayStart) *replayProgress {
	p := &replayProgress{log: logger, dir: dir}
	for n, s := range segments {
		if n >= b.segment && s.hasHeader {
			p.total += s.size
		}
	}
	p.total = max(0, p.total-int64(b.offset))
	return p
}

// add counts bytes that were read and the records in them, and logs the progress if a message is due.
func (p *replayProgress) add(bytes int, records uint64) {
	p.done += int64(bytes)
	p.count += records
	if p.done-p.lastLogged < progressBytes {
		return
	}
	p.lastLogged = p.done
	p.log.Info("replaying the log", "dir", p.dir, "records", p.count, "bytes", p.done, "of", p.total,
		"percent", 100*p.done/max(p.total, 1))
}
