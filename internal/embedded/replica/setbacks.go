package replica

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Setbacks remembers how far the schedules with Cron had come when the wall clock was set back. They follow the clock, since it may have
// been ahead. If it was right, a later correction undoes the setback, and CatchUp would then repeat the runs in between.
//
// This is not part of the machine's state. A single process stores it beside its log, and in a cluster only the leader knows it. Its loss
// causes only such repeats. The stored form is:
//
//	version   1 byte: 1
//	setbacks  count, then offset and until of each, 8 bytes each
type Setbacks struct {
	core
	loaded  sync.Once
	all     atomic.Pointer[[]setback] // by ascending until
	atStart atomic.Bool               // the latest setback was found at the start of this broker

	storing invariant.Mutex // orders the changes of all, and of its file
}

type setback struct {
	offset model.Instant // machine.Clock.Offset before it
	until  model.Instant // on the wall clock: no run up to this time is outstanding
}

const (
	setbacksVersion = 1
	// maxSetbacks bounds the list. The earliest are dropped, because a computer may boot many times before it learns the time.
	maxSetbacks = 16
	// minSetback is the smallest step back that counts, and how exactly a correction must undo it. Less repeats no run.
	minSetback = model.Instant(time.Minute)
)

// note is called before a command that sets the offset of the wall clock is proposed. starting says that it opens a session.
func (s *Setbacks) note(offset model.Instant, starting bool) {
	var b setback
	s.state.Look(func(m *machine.Machine) {
		if offset < m.Offset-minSetback && s.log.Number() == MetadataNumber {
			b.offset = m.Offset
			b.until = m.CronDoneUntil()
		}
	})
	if b == (setback{}) {
		return
	}
	s.atStart.Store(starting)
	s.storing.Lock()
	defer s.storing.Unlock()
	if slices.Contains(s.list(), b) { // a concurrent call has noticed the same step
		return
	}
	all := append(slices.Clone(s.list()), b)
	slices.SortFunc(all, func(a, b setback) int { return cmp.Compare(a.until, b.until) })
	all = all[max(len(all)-maxSetbacks, 0):]
	s.all.Store(&all)
	if local := s.log.Local(); local != nil {
		if err := local.SetClockNote(encodeSetbacks(all)); err != nil {
			s.env.Log.Warn("a step back of the clock cannot be stored, so schedules may repeat runs after a restart", "err", err)
		}
	}
}

// Undone returns the wall-clock time up to which all runs had happened before a setback that has been undone since, or 0. offset is that
// of the machine, and the wall clock shows now.
func (s *Setbacks) Undone(offset, now model.Instant) (until model.Instant) {
	for _, b := range s.list() {
		if offset >= b.offset-minSetback && now >= b.until-minSetback { // the second fails only for the file of another log
			until = b.until
		}
	}
	return until
}

// AtStart reports whether the latest setback happened before this broker started, as with a computer that has no battery for its clock.
func (s *Setbacks) AtStart() bool { return s.atStart.Load() }

func (s *Setbacks) list() []setback {
	s.loaded.Do(func() {
		var stored []byte
		if local := s.log.Local(); local != nil {
			stored, _ = local.ClockNote() // a file that cannot be read counts as missing
		}
		s.all.Store(new(decodeSetbacks(stored)))
	})
	return *s.all.Load()
}

func encodeSetbacks(all []setback) []byte {
	dst := wire.AppendUvarint([]byte{setbacksVersion}, uint64(len(all)))
	for _, b := range all {
		dst = wire.AppendUint64(wire.AppendUint64(dst, uint64(b.offset)), uint64(b.until))
	}
	return dst
}

// decodeSetbacks returns nil for a file that is missing, corrupt or of another version.
func decodeSetbacks(stored []byte) (all []setback) {
	r := wire.NewReader(stored)
	version := r.Byte()
	for range r.Count(16) {
		all = append(all, setback{offset: model.Instant(r.Uint64()), until: model.Instant(r.Uint64())})
	}
	if r.Done() != nil || version != setbacksVersion {
		return nil
	}
	return all
}
