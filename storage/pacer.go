package storage

import (
	"time"

	"github.com/boursemq/bourse/internal/clock"
)

const (
	// pauseFactor is the length of a pause relative to the work before it. Paced work gets at most a sixteenth of the disk's time.
	pauseFactor = 15
	// minPause is the shortest pause. Work that would need a shorter one has not waited for a disk, and timers are not more precise.
	minPause = time.Millisecond
	// maxPause is the longest pause, so that one stall of the disk does not stop background work for minutes.
	maxPause = 250 * time.Millisecond
)

// pacer keeps background work that can wait from taking the disk from confirms. Such work is done in small steps, and while records are
// being appended, a pause follows each step. The pause is proportional to the time that the step took, so it suits any disk.
//
// The pacer reads the system's clock even if the owner has another, because it measures the disk. Only the speed of background work depends
// on that clock. Its methods may be called concurrently.
type pacer struct {
	clock      *clock.Keeper
	background *background
}

func newPacer(b *background) pacer { return pacer{clock: clock.New(nil, nil), background: b} }

// measure calls step and returns how long it took.
func (p pacer) measure(step func()) time.Duration {
	begin := p.clock.Own()
	step()
	return time.Duration(p.clock.Own() - begin)
}

// needsPause reports whether pause would wait after work that took this long.
func needsPause(work time.Duration) bool { return pauseFactor*work >= minPause }

// pause leaves the disk to others after work that took this long. It returns early if the log is closing or interrupt, which may be nil, is
// signalled. The caller must hold no lock.
func (p pacer) pause(work time.Duration, interrupt signal) {
	if !needsPause(work) {
		return
	}
	over := newSignal()
	stop := p.clock.AfterFunc(min(pauseFactor*work, maxPause), over.send)
	defer stop()
	select {
	case <-over:
	case <-interrupt:
	case <-p.background.stopped():
	}
}
