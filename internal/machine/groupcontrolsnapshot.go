package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The section of a snapshot for the message groups that are paused or have limits:
//
//	count, then by name: name, paused, limits (see model.GroupLimits.AppendTo), and with a rate: full, fraction, closed

// hasGroupControls reports whether the snapshot needs controlsLayout.
func (m *Machine) hasGroupControls() bool { return slices.ContainsFunc(m.Order, (*Queue).hasControls) }

func (q *Queue) hasControls() bool { return q.controls != nil }

func (q *Queue) viewControls() func(*sectionWriter) {
	all := btree.Clone(q.controls.byName)
	return func(w *sectionWriter) { trees.Write(all, w.buf, w.room, groupControl.appendTo) }
}

func (c groupControl) appendTo(dst []byte) []byte {
	dst = c.limits.AppendTo(wire.AppendBool(wire.AppendString(dst, c.name), c.paused))
	if c.limits.Rate.Deliveries <= 0 {
		return dst
	}
	dst = wire.AppendUvarint(wire.AppendVarint(dst, int64(c.bucket.Full)), uint64(c.bucket.Fraction))
	return wire.AppendBool(dst, c.closed)
}

// decodeControls reads the section. The groups get their positions afterwards, see restorePositions.
func (*Machine) decodeControls(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	last := ""
	for range r.Count(7) {
		c := groupControl{name: r.String(), paused: r.Bool(), limits: model.DecodeGroupLimits(r)}
		if c.limits.Rate.Deliveries > 0 {
			c.bucket = model.TokenBucket{Full: model.Instant(r.Varint()), Fraction: model.DecodeUint32(r)}
			c.closed = r.Bool()
		}
		if r.Err() != nil || c.name <= last || !c.valid() || q.controls.len() == model.MaxConfiguredGroups {
			r.Fail()
			return
		}
		q.putControl(c)
		last = c.name
	}
}

// valid reports whether commands can lead to c.
func (c *groupControl) valid() bool {
	change := model.GroupChange{Group: c.name, Action: model.GroupSetLimits, Limits: c.limits}
	if c.isEmpty() || change.Validate() != nil || c.limits != c.limits.WithDefaults() {
		return false
	}
	if c.limits.Rate.Deliveries <= 0 {
		return c.bucket == model.TokenBucket{} && !c.closed
	}
	return int(c.bucket.Fraction) < c.limits.Rate.Deliveries && (!c.closed || c.opening().at > 0)
}

func (q *Queue) checkControls() {
	closed, paused, pausedReady := 0, 0, 0
	if s := q.controls; s != nil {
		invariant.Check(s.len() > 0 && s.len() <= model.MaxConfiguredGroups, "controls 1: %d groups", s.len())
		for c := range btree.All(s.byName) {
			invariant.Check(c.valid(), "controls 1: %+v", c)
			invariant.Check(!c.closed || btree.Has(s.openings, c.opening()), "controls 2: %+v is not listed", c)
			closed += int(bit(c.closed))
			paused += int(bit(c.paused))
		}
		invariant.Check(closed == btree.Len(s.openings), "controls 2: %d closed, %d listed", closed, btree.Len(s.openings))
		invariant.Check(paused == s.paused, "controls 2: %d paused, %d counted", paused, s.paused)
	}
	for e := range q.ready.Grouped {
		pausedReady += int(bit(q.inPausedGroup(e)))
	}
	invariant.Check(pausedReady == q.pausedReady(), "controls 3: %d messages are paused, %d counted", pausedReady, q.pausedReady())
}
