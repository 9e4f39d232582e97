package brokerenv

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/model"
)

// History adds up the histories of all queues, and says when to check whether to trim them. It counts bytes and not time, so that an
// idle broker never wakes up for it.
type History struct {
	Check chan struct{} // capacity 1; fixed
	// EraseAll takes a channel, which is closed when all history is erased and its disk space is free. It is unbuffered, and fixed.
	EraseAll chan chan struct{}

	Memory, Bytes atomic.Int64 // see model.MemoryUsage
	Released      atomic.Int64 // bytes that have left the histories, and may take disk space until the log is compacted
	Erased        atomic.Bool  // all history has been erased for a full disk

	unchecked atomic.Int64
}

// checkBytes is by how much the logs or the histories grow between two checks.
const checkBytes = 256 << 10

// Add records a change of the machines.
func (h *History) Add(change *model.MemoryUsage) {
	if change.History != 0 || change.HistoryBytes != 0 {
		h.Memory.Add(change.History)
		h.Released.Add(max(-change.HistoryBytes, 0)) // first, so that TakesDisk misses nothing
		h.Bytes.Add(change.HistoryBytes)
		h.Grow(max(change.History, change.HistoryBytes, 0))
	}
}

// Exists reports whether there is any history that could be trimmed.
func (h *History) Exists() bool { return h.Memory.Load() > 0 || h.TakesDisk() }

// TakesDisk reports whether erasing all history, and compacting the log, may make room for a refused command.
func (h *History) TakesDisk() bool {
	const worthwhile = 1 << 20
	return h.Bytes.Load()+h.Released.Load() >= worthwhile
}

// Grow records that a log or a history has grown.
func (h *History) Grow(bytes int64) {
	if h.unchecked.Add(bytes) >= checkBytes {
		h.unchecked.Store(0)
		h.Nudge()
	}
}

// Nudge asks for a check. It does not block.
func (h *History) Nudge() {
	if h.Exists() {
		chans.Notify(h.Check)
	}
}
