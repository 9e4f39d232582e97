package transfer

import (
	"time"

	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// pacer keeps the bodies of a snapshot from taking the disk and the network from a busy log. It leaves them to the log for half of the
// time. A fixed rate would be too much for slow hardware, and would make a large backlog take minutes on fast hardware.
type pacer struct {
	store   *raftlog.Store
	since   time.Time
	written int64 // by the log until then
	bytes   int64 // that were copied since
	begun   int64 // written at first
}

const (
	paceStep = 4 << 20
	paceTime = 100 * time.Millisecond // of a step with its pause, at most; it pauses if the log writes a sixteenth as much
)

func (b *pacer) after(bytes int) {
	b.bytes += int64(bytes)
	if b.bytes < paceStep {
		return
	}
	if now := b.store.Stats().Written; now-b.written > b.bytes/16 && now-b.begun < compaction.MaxLogBytes/4 { // beyond that it has to hurry
		took := time.Since(b.since)
		<-time.After(min(took, paceTime-took))
	}
	b.written = b.store.Stats().Written
	b.since = time.Now()
	b.bytes = 0
}
