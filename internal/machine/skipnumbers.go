package machine

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A restore, an import and a repair continue from a state whose successors are unknown. Programs still hold the numbers that those have
// issued, in locators, marks and epochs. So the machine first skips them.
//
// A fixed gap, as in a revival, is not enough: two restores of one backup would issue the same numbers. So numbers move up to a floor that
// rises with the wall clock faster than a queue uses them, and thus keep rising from one restore to the next. They also move by at least a
// random gap, which keeps them apart if the clock is wrong.

const (
	// skipBegin is the time at which the floors are 0: the start of 2025.
	skipBegin = model.Instant(1_735_689_600 * time.Second)

	// seqPeriod is the time in which the floor of seqs rises by 1. It stays below 2^53, and so exact in JSON, until 2096.
	seqPeriod = model.Instant(250 * time.Nanosecond)
	seqGap    = 1 << 34

	epochPeriod = model.Instant(time.Second)
	epochGap    = 1 << 12

	// Queue ids have no floor. They need not be ordered, because a locator must match both the name and the id of its queue.
	queueIDGap = 1 << 19

	// skipLimit is where the skips of queue ids and of epochs end. Each has 32 bits in an epoch, and the other half is left for use.
	skipLimit = math.MaxInt32
)

// Skip says how far a machine skips its numbers.
type Skip struct {
	Wall   model.Instant // the time of day
	Random uint64
}

// AppendTo appends the command. Like CmdRules it has no time in its header, because it precedes the session.
func (s Skip) AppendTo(dst []byte, _ model.Instant) []byte {
	return wire.AppendUint64(wire.AppendUint64(model.AppendHeader(dst, model.CmdSkipNumbers, 0), uint64(s.Wall)), s.Random)
}

func decodeSkip(r *wire.Reader) Skip { return Skip{model.Instant(r.Uint64()), r.Uint64()} }

// gap returns a number from least to twice that.
func (s Skip) gap(least uint64) uint64 { return least + route.Mix64(s.Random)%least }

func (s Skip) floor(period model.Instant) uint64 {
	return uint64((max(s.Wall, skipBegin) - skipBegin) / period)
}

// Seq returns the seq with which a queue continues in place of next.
func (s Skip) Seq(next uint64) uint64 { return max(next+s.gap(seqGap), s.floor(seqPeriod)) }

func (s Skip) epochCount(count uint32) uint32 {
	skipped := max(uint64(count)+s.gap(epochGap), s.floor(epochPeriod))
	return max(count, uint32(min(skipped, skipLimit)))
}

// SkipNumbers does what a CmdSkipNumbers does. Call it directly only for a machine whose commands are never replayed.
func (m *Machine) SkipNumbers(s Skip) {
	for _, q := range m.Order {
		q.NextSeq = s.Seq(q.NextSeq)
		if q.Def.SingleActiveConsumer {
			q.consumers.RaiseEpochCount(s.epochCount(q.consumers.EpochCount()))
		}
	}
	next := m.Topology.NextID() + model.QueueID(s.gap(queueIDGap))
	m.Topology = m.Topology.WithNextID(min(next, skipLimit))
}

func (m *Machine) applySkip(r *wire.Reader, out []Effect) []Effect {
	s := decodeSkip(r)
	if m.Role != RoleAll {
		r.Fail()
	}
	mustDecode(model.CmdSkipNumbers, r.Done())
	m.SkipNumbers(s)
	return append(out, Effect{Kind: EffectTopology})
}
