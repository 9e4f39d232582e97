package clock

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// Agreement is how far apart wall clocks may be and still agree.
const Agreement = 2 * time.Second

// maxRoundTrip is the longest round trip that still says enough about the clock of another node.
const maxRoundTrip = model.Instant(time.Second)

// Majority compares the wall clock of a broker with those of the other nodes. Its methods may be called concurrently.
type Majority struct {
	keeper  *Keeper
	others  atomic.Pointer[otherClocks]
	changed func()       // see NewMajority
	held    atomic.Int64 // see NoteHeld
}

// Reading is the wall clock of another node minus Keeper.Own. It stays the same until that clock is set.
type Reading model.Instant

type otherClocks struct {
	readings []Reading
	needed   int

	// The result when changed was last called.
	majority Reading
	agreed   bool
}

// NewMajority returns a Majority in which the clock of k decides alone, until Set is called. changed must not block. It is called when the
// time of the majority has moved by more than the noise of the readings, and when a majority has formed or ended.
func NewMajority(k *Keeper, changed func()) *Majority {
	m := &Majority{keeper: k, changed: changed}
	m.others.Store(&otherClocks{needed: 1})
	return m
}

// Wall returns the wall clock of this node, for the others.
func (m *Majority) Wall() model.Instant {
	_, wall := m.keeper.readOwn()
	return wall
}

// Ask is called before a request to another node. The result converts the wall clock in the answer, and fails if that came too late.
func (m *Majority) Ask() func(wall model.Instant) (Reading, bool) {
	asked := m.keeper.Own()
	return func(wall model.Instant) (Reading, bool) {
		took := m.keeper.Own() - asked
		return Reading(min(wall, model.MaxWallTime) - asked - took/2), took <= maxRoundTrip
	}
}

// Set replaces the clocks of the other nodes, and says how many clocks must agree, this one included. It keeps the slice. Calls of Set must
// not overlap.
func (m *Majority) Set(readings []Reading, needed int) {
	before := m.others.Load()
	next := &otherClocks{readings: readings, needed: needed}
	next.majority, next.agreed = next.decide(m.own())
	same := next.agreed == before.agreed && model.Near(model.Instant(next.majority), model.Instant(before.majority), Agreement/4)
	if same {
		next.majority = before.majority
	}
	m.others.Store(next)
	if !same {
		m.changed()
	}
}

// own returns the reading of this node's clock.
func (m *Majority) own() Reading {
	now, wall := m.keeper.readOwn()
	return Reading(wall - now)
}

// Lead returns how far the other clocks are ahead of this one. If a majority agrees, that refers to the latest time which all of that
// majority have reached. Otherwise it refers to the latest time which a majority has reached, or to the earliest clock if too few are
// known.
func (m *Majority) Lead() (by model.Instant, agreed bool) {
	own := m.own()
	majority, agreed := m.others.Load().decide(own)
	return model.Instant(majority - own), agreed
}

// decide returns the reading that Lead refers to.
func (c *otherClocks) decide(own Reading) (_ Reading, agreed bool) {
	all := append(append(make([]Reading, 0, 8), own), c.readings...)
	slices.Sort(all)
	reached := len(all) - c.needed
	for i := reached; i >= 0; i-- {
		if model.Near(model.Instant(all[i]), model.Instant(all[i+c.needed-1]), Agreement) {
			return all[i], true
		}
	}
	return all[max(reached, 0)], false
}

// NoteHeld records how far the cluster's time of day is ahead of this clock.
func (m *Majority) NoteHeld(by model.Instant) { m.held.Store(int64(by)) }

// Deviation returns how far this clock is ahead: of the majority if there is one, and otherwise of the cluster's time of day.
func (m *Majority) Deviation() (ahead time.Duration, agreed bool) {
	by, agreed := m.Lead()
	if !agreed {
		by = model.Instant(m.held.Load())
	}
	return -time.Duration(by), agreed
}
