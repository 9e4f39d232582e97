package transfer

import (
	"time"

	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// pacer keeps the transfer of bodies from starving a busy log of disk and network. It pauses for up to half of the time. A fixed rate would
// be too high for slow hardware, and would make a large backlog take minutes on fast hardware.
type pacer struct {
	store   *raftlog.Store
	since   time.Time
	written int64 // bytes that the log had written at since
	bytes   int64 // bytes of bodies that were sent after since
	begun   int64 // bytes that the log had written when the transfer began
}

const (
	paceStep = 4 << 20
	paceTime = 100 * time.Millisecond // the longest time that a step and its pause take together
)

// after counts bytes that were sent. After each paceStep it pauses if the log has written more than a sixteenth as much meanwhile.
func (b *pacer) after(bytes int) {
	b.bytes += int64(bytes)
	if b.bytes < paceStep {
		return
	}
	// If the log has grown by a quarter of its limit, the transfer must finish before the entries after the snapshot are cut.
	if now := b.store.Stats().Written; now-b.written > b.bytes/16 && now-b.begun < compaction.MaxLogBytes/4 {
		took := time.Since(b.since)
		if pause := min(took, paceTime-took); pause > 0 {
			<-time.After(pause)
		}
	}
	b.written = b.store.Stats().Written
	b.since = time.Now()
	b.bytes = 0
}
