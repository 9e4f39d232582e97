package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/wire"
)

// groupBacklogs counts the backlog of each message group, and keeps the groups sorted by it. A backlog is the ready and the delayed
// messages, without suspended jobs. It changes by one message at a time, so the groups are kept in a list of ranks, as in an LFU cache: a
// change takes constant time, and reading the largest n groups takes n steps.
//
// It is derived from the messages, and rebuilt as a snapshot is read. The order within a rank depends on the history, and differs between
// replicas, so no command may depend on it.
//
// A groupBacklog is found through Group.backlog while it has ready messages, and through withDelayed while it has delayed ones. So a group
// without delayed messages needs no entry in a second map.
//
// Invariants, tested by checkBacklogs:
//  1. Each message group with a backlog is in the rank of that size, and no other group is. groups and ranks count them.
//  2. The ranks are in order of size, and none is empty.
//  3. Group.backlog is set exactly if the group has ready messages. withDelayed has exactly the groups with delayed messages.
//  4. retries lists the delayed messages that were delivered before.
type groupBacklogs struct {
	smallest, largest *rank
	groups, ranks     int

	withDelayed map[string]*groupBacklog // for lookup only, never walked
	capacity    int                      // the most groups that withDelayed has held
	nameBytes   int                      // of the groups in withDelayed
	retries     *btree.Tree[groupRetry]  // nil until there is one

	// The last of each that was removed is used again, so that a message that passes through an empty group allocates nothing here.
	spareBacklog *groupBacklog
	spareRank    *rank
}

// groupBacklog is the backlog of one message group. Its size is that of its rank.
type groupBacklog struct {
	name       string
	rank       *rank
	prev, next *groupBacklog // a ring of the groups of the rank
	delayed    uint32
	blocking   uint32 // those of delayed that count against the group's concurrency
}

// rank holds the groups whose backlogs have one size.
type rank struct {
	size            int
	first           *groupBacklog // the group that has had this size longest
	smaller, larger *rank
}

// groupRetry is a message of a group that is in a backoff.
type groupRetry struct {
	group string
	seq   uint64
}

func byGroupAndSeq(a, b groupRetry) bool {
	return a.group < b.group || a.group == b.group && a.seq < b.seq
}

var newGroupRetries = btree.Maker(func(a, b groupRetry) bool { return byGroupAndSeq(b, a) }, nil)

// size returns the number of messages. b may be nil.
func (b *groupBacklog) size() int {
	if b == nil || b.rank == nil {
		return 0
	}
	return b.rank.size
}

// backlogOf returns the backlog of a message group, or nil if it is empty.
func (set *Set) backlogOf(name string) *groupBacklog {
	if set.backlogs == nil {
		return nil
	}
	if set.order != nil {
		if g := set.order.byName[name]; g != nil && g.backlog != nil {
			return g.backlog
		}
	}
	return set.backlogs.withDelayed[name]
}

// addReady counts a message that has become ready in g.
func (s *groupBacklogs) addReady(g *Group) {
	if g.backlog == nil && len(s.withDelayed) > 0 {
		g.backlog = s.withDelayed[g.name]
	}
	if g.backlog == nil {
		g.backlog = s.create(g.name)
	}
	s.grow(g.backlog)
}

// removeReady undoes addReady. g.ready no longer counts the message.
func (s *groupBacklogs) removeReady(g *Group) {
	s.shrink(g.backlog)
	if g.ready == 0 {
		g.backlog = nil
	}
}

// AddDelayed counts e, which has become delayed.
func (set *Set) AddDelayed(name string, e *backlog.Entry) {
	s, b := set.backlogs, set.backlogOf(name)
	if b == nil {
		b = s.create(name)
	}
	if b.delayed == 0 {
		if s.withDelayed == nil {
			s.withDelayed = make(map[string]*groupBacklog)
		}
		s.withDelayed[b.name] = b
		s.nameBytes += len(name)
		s.capacity = max(s.capacity, len(s.withDelayed))
	}
	b.delayed++
	b.blocking += uint32(wire.Bit(e.Counted))
	if e.Deliveries > 0 {
		trees.Make(&s.retries, newGroupRetries)
		btree.ReplaceOrInsert(s.retries, groupRetry{b.name, e.Seq})
	}
	s.grow(b)
}

// RemoveDelayed undoes AddDelayed.
func (set *Set) RemoveDelayed(name string, e *backlog.Entry) {
	s := set.backlogs
	b := s.withDelayed[name]
	b.delayed--
	b.blocking -= uint32(wire.Bit(e.Counted))
	if e.Deliveries > 0 {
		btree.Delete(s.retries, groupRetry{b.name, e.Seq})
	}
	if b.delayed == 0 {
		delete(s.withDelayed, name)
		s.nameBytes -= len(name)
	}
	if len(s.withDelayed) == 0 && s.capacity > 1000 { // a map never shrinks
		s.withDelayed = nil
		s.capacity = 0
	}
	s.shrink(b)
}

// create returns an empty backlog, which the caller must grow.
func (s *groupBacklogs) create(name string) *groupBacklog {
	b := s.spareBacklog
	s.spareBacklog = nil
	if b == nil {
		b = new(groupBacklog)
	}
	b.name = name
	s.groups++
	return b
}

// grow adds one message to b.
func (s *groupBacklogs) grow(b *groupBacklog) {
	from, to, size := b.rank, s.smallest, b.size()+1
	if from != nil {
		to = from.larger
	}
	if to == nil || to.size != size {
		if b.next == b { // it is alone, and takes its rank along
			from.size = size
			return
		}
		to = s.insertRank(size, from, to)
	}
	if from != nil {
		s.leave(b)
	}
	to.append(b)
}

// shrink removes one message from b. An empty backlog must not be used again.
func (s *groupBacklogs) shrink(b *groupBacklog) {
	from := b.rank
	to, size := from.smaller, from.size-1
	if size == 0 {
		s.leave(b)
		s.groups--
		*b = groupBacklog{}
		s.spareBacklog = b
		return
	}
	if to == nil || to.size != size {
		if b.next == b {
			from.size = size
			return
		}
		to = s.insertRank(size, to, from)
	}
	s.leave(b)
	to.append(b)
}

// insertRank adds an empty rank between two neighbours, each of which may be nil.
func (s *groupBacklogs) insertRank(size int, smaller, larger *rank) *rank {
	r := s.spareRank
	s.spareRank = nil
	if r == nil {
		r = new(rank)
	}
	r.size = size
	s.link(smaller, r)
	s.link(r, larger)
	s.ranks++
	return r
}

// link makes two ranks neighbours. nil stands for an end of the list.
func (s *groupBacklogs) link(smaller, larger *rank) {
	if smaller == nil {
		s.smallest = larger
	} else {
		smaller.larger = larger
	}
	if larger == nil {
		s.largest = smaller
	} else {
		larger.smaller = smaller
	}
}

// leave takes b out of its rank, and removes the rank if it is then empty.
func (s *groupBacklogs) leave(b *groupBacklog) {
	r := b.rank
	if b.next == b {
		s.link(r.smaller, r.larger)
		s.ranks--
		*r = rank{}
		s.spareRank = r
		return
	}
	b.prev.next = b.next
	b.next.prev = b.prev
	if r.first == b {
		r.first = b.next
	}
}

// append makes b the last group of r. The groups that were there before keep their places among the largest.
func (r *rank) append(b *groupBacklog) {
	b.rank = r
	if r.first == nil {
		r.first = b
		b.prev = b
	}
	b.prev = r.first.prev
	b.next = r.first
	b.prev.next = b
	r.first.prev = b
}

// all yields the backlogs, largest first. s may be nil, as in the methods below.
func (s *groupBacklogs) all(yield func(*groupBacklog) bool) {
	if s == nil {
		return
	}
	for r := s.largest; r != nil; r = r.smaller {
		for b, more := r.first, true; more; b = b.next {
			if !yield(b) {
				return
			}
			more = b.next != r.first
		}
	}
}

// len returns the number of message groups with a backlog.
func (s *groupBacklogs) len() int {
	if s == nil {
		return 0
	}
	return s.groups
}

// clear empties all backlogs. The caller replaces the groups that refer to them.
func (s *groupBacklogs) clear() {
	if s != nil {
		*s = groupBacklogs{}
	}
}

// memory returns the memory that s takes. It counts the names that delayed messages share.
func (s *groupBacklogs) memory() int64 {
	const backlogBytes, rankBytes, mapEntryBytes = 48, 32, 40
	if s == nil {
		return 0
	}
	return backlogBytes*int64(s.groups) + rankBytes*int64(s.ranks) + mapEntryBytes*int64(len(s.withDelayed)) + int64(s.nameBytes) +
		btree.Bytes(s.retries)
}
