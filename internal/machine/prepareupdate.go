package machine

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// This file rebuilds the parts of a queue that depend on its settings, for an update. prepare.go explains when.

// prepareUpdate returns the preparation for the settings d and a command at now or later. It starts a new one unless the present one fits.
func (q *Queue) prepareUpdate(d model.Settings, now model.Instant) *preparation {
	if p := q.prepared.update; p != nil && p.now <= now && p.settings.Equal(d) {
		p.now = now
		return p
	}
	abandon(&q.prepared.update)
	p, had := &preparation{settings: &d, now: now}, &q.Def.Settings
	q.prepared.update = p
	fewer := d.Priorities < had.Priorities
	if fewer || q.retimes(&d) {
		q.prepareReady(p)
	}
	if q.retimes(&d) {
		q.prepareDoomed(p)
	}
	if fewer {
		trees.Convert(&p.Rebuild, &q.delayed, func(m delayed) delayed { m.Entry = clamp(&d, m.Entry); return m })
		trees.Convert(&p.Rebuild, &q.dying, func(m dying) dying { m.Entry = clamp(&d, m.Entry); return m })
	}
	if q.groups.HasTrees() {
		q.prepareGroups(p)
	}
	kept := q.retainedAfter(&d)
	if next := kept.dedup.or(&d.Dedup); *next != *q.dedup() {
		q.prepareDedup(p, next)
	}
	switch inbox, before := kept.inbox.or(&d.Inbox), q.inboxMemory(); {
	case *inbox == *before:
	case inbox.Window == 0:
		p.Swaps = append(p.Swaps, func() { q.inbox = dedup.Index{} })
	default:
		q.inbox.PrepareUpdate(&p.Rebuild, &p.now, model.Instant(inbox.Window-before.Window), inbox.MaxIDs, &q.Count.Forgotten)
	}
	return p
}

// clamp returns e with its level lowered to the highest level that d has.
func clamp(d *model.Settings, e Entry) Entry {
	e.Level = min(e.Level, uint8(d.Priorities-1))
	return e
}

// nextReady builds the ready messages under new settings: the levels that change, and the times of expiry. It is a btree.Walk over the
// blocks of those levels, all together in order of arrival.
type nextReady struct {
	q        *Queue
	p        *preparation
	from     int         // the lowest level that changes
	ready    backlog.Set // the new content of those levels
	expiring *btree.Tree[expiring]
	seq      uint64  // the walk has passed the seqs below this one
	window   []Entry // a scratch buffer for Step
}

func (q *Queue) prepareReady(p *preparation) {
	d, levels := p.settings, q.ready.Levels()
	n := &nextReady{q: q, p: p, from: levels, ready: backlog.New(min(levels, d.Priorities)), expiring: newExpiring()}
	switch {
	case d.TTL == model.NoWait && q.retimes(d):
		n.from = 0
	case d.Priorities < levels:
		n.from = d.Priorities - 1
	}
	for level := range levels {
		if level < n.from {
			p.Add(q.ready.FollowRequeued(level, n.list, n.unlist))
		} else {
			p.Add(q.ready.FollowRequeued(level, n.insert, func(Entry) {})) // left reports removals
		}
	}
	p.Add(q.ready.FollowGrouped(n.list, n.unlist))
	p.Walks = append(p.Walks, n)
	p.Swaps = append(p.Swaps, n.swap)
	p.left = n.left
}

func (n *nextReady) expiry(e Entry) expiring {
	return expiring{n.q.expiryUnder(n.ttl(&e), e), e.Seq, clamp(n.p.settings, e).Level}
}

// ttl returns the TTL that the queue will have for e.
func (n *nextReady) ttl(e *Entry) time.Duration {
	if n.q.retimes(n.p.settings) {
		return n.p.settings.TTL
	}
	return n.q.queueTTL(e)
}

func (n *nextReady) list(e Entry) {
	if x := n.expiry(e); x.at != 0 {
		btree.ReplaceOrInsert(n.expiring, x)
	}
}

func (n *nextReady) unlist(e Entry) { btree.Delete(n.expiring, n.expiry(e)) }

func (n *nextReady) insert(e Entry) {
	n.ready.Insert(clamp(n.p.settings, e))
	n.list(e)
}

// push adds a message that was in a block. Blocks must be in order of expiry, and must hold no message that the command expires for NoWait.
func (n *nextReady) push(e Entry) {
	if n.ttl(&e) == model.NoWait && (e.Deliveries > 0 || e.Arrived >= n.p.now) {
		n.insert(e)
		return
	}
	e = clamp(n.p.settings, e)
	n.ready.Push(&e)
}

func (n *nextReady) left(e Entry) {
	if _, ok := n.ready.Remove(clamp(n.p.settings, e).Level, e.Seq); ok {
		n.unlist(e)
	}
}

// Step implements btree.Walk. It collects the messages in a range of seqs from all levels, and sorts them by using the seq as an index.
func (n *nextReady) Step(most int) (did int) {
	for did < most {
		first := uint64(math.MaxUint64)
		n.inBlocks(func(e Entry) bool {
			first = min(first, e.Seq)
			did++
			return false
		})
		if first == math.MaxUint64 {
			break
		}
		end := min(first+uint64(min(most, prepareStep)), n.q.NextSeq)
		n.window = append(n.window[:0], make([]Entry, end-first)...)
		n.inBlocks(func(e Entry) bool {
			if e.Seq < end {
				n.window[e.Seq-first] = e
			}
			return e.Seq < end
		})
		for _, e := range n.window {
			if e.Seq != 0 {
				n.push(e)
				did++
			}
		}
		n.seq = end
	}
	return did
}

// inBlocks yields, for each level that changes, the messages in its blocks that the walk has not passed. If yield returns false, it
// continues with the next level.
func (n *nextReady) inBlocks(yield func(Entry) bool) {
	n.q.ready.InBlocks(n.from, n.seq, yield)
}

// Stop implements btree.Walk.
func (n *nextReady) Stop() {}

func (n *nextReady) swap() {
	n.q.ready.ReplaceLevels(n.from, &n.ready)
	n.q.expiring = n.expiring
}

// prepareDoomed lists the messages that expire in their backoff under a new TTL.
func (q *Queue) prepareDoomed(p *preparation) {
	next := newExpiring()
	add := func(d delayed) {
		if x, ok := q.doomedUnder(p.settings.TTL, &d); ok {
			btree.ReplaceOrInsert(next, x)
		}
	}
	remove := func(d delayed) {
		if x, ok := q.doomedUnder(p.settings.TTL, &d); ok {
			btree.Delete(next, x)
		}
	}
	trees.Follow(&p.Rebuild, q.delayed, add, remove)
	p.Swaps = append(p.Swaps, func() { q.doomed = next })
}

func (q *Queue) prepareDedup(p *preparation, d *model.Dedup) {
	had := q.dedup()
	if (d.Window != 0) != (had.Window != 0) || d.UntilDone != had.UntilDone || d.UntilStarted != had.UntilStarted {
		p.Swaps = append(p.Swaps, func() { q.ids = dedup.Index{} })
		return
	}
	if !had.FindsMessages() && d.FindsMessages() {
		// These notes are written to the ids in use. That is harmless, because nothing reads them under the present settings.
		trees.Follow(&p.Rebuild, q.delayed, func(m delayed) { q.ids.NoteDelay(q.number(m.Entry), m.at) }, func(delayed) {})
		trees.Follow(&p.Rebuild, q.optionals, func(x optional) {
			if x.number != 0 {
				q.ids.NoteSeq(x.number, x.seq)
			}
		}, func(optional) {})
	}
	q.ids.PrepareUpdate(&p.Rebuild, &p.now, model.Instant(d.Window-had.Window), d.MaxIDs, &q.Count.Forgotten)
}

func (q *Queue) prepareGroups(p *preparation) {
	d := p.settings
	if d.Priorities < q.Def.Priorities {
		if walk, swap := q.ready.MapGrouped(func(e Entry) Entry { return clamp(d, e) }); walk != nil {
			p.Add(walk)
			p.Swaps = append(p.Swaps, swap)
		}
	}
	q.groups.PrepareUpdate(&p.Rebuild, d)
	p.Swaps = append(p.Swaps, func() { q.ready.FoldGroupedCounts(d.Priorities - 1) })
}
