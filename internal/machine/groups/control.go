package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// One message group can be paused, and can have a concurrency and a rate of its own. That outlives the group's messages, so it is kept by
// name, beside the groups. A command moves only the position of its group, and visits no message.
//
// The bucket of an own rate is kept here, and not in Set.buckets, which an update of GroupRate drops as a whole. As there, a flag says
// whether the bucket blocks its group. A bucket that the group has under GroupRate keeps refilling meanwhile, and applies again when the
// own rate is cleared.

// groupControl is what was set for one message group. The zero value with a name is a group for which nothing is set.
type groupControl struct {
	name   string
	limits model.GroupLimits // with their defaults
	bucket model.TokenBucket // of limits.Rate
	closed bool              // the bucket has no token, so the group is blocked
	paused bool
}

func (c *groupControl) isEmpty() bool { return !c.paused && c.limits == model.GroupLimits{} }

// opening is when the closed bucket of a message group has a token again.
type opening struct {
	at   model.Instant
	name string
}

func (c *groupControl) opening() opening { return opening{c.limits.Rate.OpensAt(c.bucket), c.name} }

// groupControls holds the message groups of a queue that are paused or have limits. It is never empty.
//
// Invariants, tested by checkControls:
//  1. byName has 1 to model.MaxConfiguredGroups elements, and each is valid.
//  2. openings lists exactly the closed buckets, and paused counts the paused groups.
//  3. order.pausedReady counts the ready messages of the paused groups.
type groupControls struct {
	byName   *btree.Tree[groupControl]
	openings *btree.Tree[opening]
	paused   int
}

var (
	newControls = btree.Maker(func(a, b groupControl) bool { return b.name < a.name }, func(c groupControl) int { return len(c.name) })
	newOpenings = btree.Maker(func(a, b opening) bool { return b.at < a.at || b.at == a.at && b.name < a.name }, nil)
)

// of returns what is set for a message group. s may be nil, as in the methods below.
func (s *groupControls) of(name string) groupControl {
	if s != nil {
		if c, ok := btree.Find(s.byName, groupControl{name: name}); ok {
			return c
		}
	}
	return groupControl{name: name}
}

func (s *groupControls) len() int {
	if s == nil {
		return 0
	}
	return btree.Len(s.byName)
}

// nextOpening returns when the first closed bucket opens, or 0 if none is closed.
func (s *groupControls) nextOpening() model.Instant {
	if s == nil {
		return 0
	}
	first, _ := btree.Min(s.openings)
	return first.at
}

func (s *groupControls) memory() int64 {
	if s == nil {
		return 0
	}
	bytes := btree.Bytes(s.byName) + btree.Bytes(s.openings)
	return bytes + bytes/12 // tenants come in any order, which leaves the nodes emptier than the estimate assumes
}

// Control carries out a valid change. It returns false if that would configure more than model.MaxConfiguredGroups.
func (set *Set) Control(change model.GroupChange) bool {
	c := set.controls.of(change.Group)
	if c.isEmpty() && !change.Lifts() && set.controls.len() >= model.MaxConfiguredGroups {
		return false
	}
	if change.Action == model.GroupSetLimits {
		c.setLimits(change.Limits.WithDefaults())
	} else {
		c.paused = change.Action == model.GroupPause
	}
	set.applyControl(c)
	return true
}

// putControl stores c, or forgets its group if nothing is set. The caller has removed the group's position.
func (set *Set) putControl(c groupControl) {
	if set.controls == nil {
		set.controls = &groupControls{byName: newControls(), openings: newOpenings()}
	}
	s := set.controls
	var had groupControl
	if c.isEmpty() {
		had, _ = btree.Delete(s.byName, c)
	} else {
		had, _ = btree.ReplaceOrInsert(s.byName, c)
	}
	if had.closed {
		btree.Delete(s.openings, had.opening())
	}
	if c.closed {
		btree.ReplaceOrInsert(s.openings, c.opening())
	}
	s.paused += int(wire.Bit(c.paused)) - int(wire.Bit(had.paused))
	if btree.Len(s.byName) == 0 {
		set.controls = nil
	}
}

// applyControl is putControl for a group that still has its position, or has no messages.
func (set *Set) applyControl(c groupControl) {
	g := set.Find(c.name)
	if g == nil {
		set.putControl(c)
		return
	}
	set.removePosition(g)
	set.putControl(c)
	set.addPosition(g)
	set.noteExcess(g)
}

// noteExcess records the exception to invariant 4 of the groups, if g has more messages in flight than its limit allows.
func (set *Set) noteExcess(g *Group) {
	if g.counted > set.controls.of(g.name).limits.ConcurrencyIn(set.settings) {
		set.order.sawExcess = true
	}
}

// setLimits keeps the bucket if the rate stays the same. Otherwise a program that sets its limits at each start would refill it.
func (c *groupControl) setLimits(l model.GroupLimits) {
	if l.Rate != c.limits.Rate {
		c.bucket = model.TokenBucket{}
		c.closed = false
	}
	c.limits = l
}

// controlledLevel is levelUnder for a queue with controls. g has ready messages.
func (set *Set) controlledLevel(d *model.Settings, g *Group) int {
	c := set.controls.of(g.name)
	switch {
	case c.paused:
		return pausedLevel
	case g.counted >= c.limits.ConcurrencyIn(d), c.closed, c.limits.Rate.Deliveries == 0 && set.throttled(d, g):
		return NoLevel
	}
	return set.firstLevel(d, g)
}

// changeOwnBucket is changeBucket for a group with a rate of its own. It returns false if GroupRate applies to the group.
func (set *Set) changeOwnBucket(
	g *Group, change func(model.Rate, model.TokenBucket, model.Instant) model.TokenBucket, now model.Instant,
) bool {
	if set.controls == nil {
		return false
	}
	c := set.controls.of(g.name)
	rate := c.limits.Rate
	if rate.Deliveries > 0 {
		c.bucket = change(rate, c.bucket, now)
		c.closed = rate.OpensAt(c.bucket) > now
		set.putControl(c)
	}
	return rate.Deliveries != 0
}

// openOwnBuckets unblocks the groups whose own rates allow a delivery again.
func (set *Set) openOwnBuckets(now model.Instant, most int) (did int) {
	for range most {
		first, ok := btree.Min(set.controls.openings)
		if !ok || first.at > now {
			break
		}
		did++
		c := set.controls.of(first.name)
		c.closed = false
		set.applyControl(c)
	}
	return did
}
