package replica

import (
	"cmp"
	"context"
	"sync"
	"time"
	"weak"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// idIndexes finds messages by ID, for Browse and for the search of jobs. It makes the index of a queue at the first lookup, and drops the
// index when it is unused or its memory is needed. Without an index the queue is scanned, which gives the same results.
type idIndexes struct {
	core

	mu        sync.Mutex // guards below; only the leaf lock of an admit.Cache is taken under it
	all       map[model.QueueID]*idIndex
	watching  bool        // dropIdle will be called
	stopTimer func() bool // may be nil
	closed    bool
}

// idleInterval is how long an index stays without a lookup: at least once, and at most twice that time.
const idleInterval = 10 * time.Minute

// lookup says which messages the next page has to read. The zero value stands for all.
type lookup struct {
	narrow  bool // only those with numbers
	numbers []uint64
	behind  bool // none yet: the index has more to read, and the caller must ask again
	work    int  // as FoundJobs.Scanned counts it
}

// browse is machine.Queue.Browse for the messages of l.
func (l *lookup) browse(q *machine.Queue, after model.Position, states uint8) ([]model.Item, model.Position) {
	switch {
	case l.behind:
		return nil, after
	case l.narrow:
		return q.BrowseAmong(l.numbers, after, states, model.BrowsePage)
	}
	return q.Browse(after, states, model.BrowsePage, make([]model.Item, 0, model.BrowsePage))
}

// find returns the lookup for the page after cur, and may set cur.End. It does about budget of work, so that the first lookup in a long
// queue takes several short calls. The error is that of ctx.
func (s *idIndexes) find(ctx context.Context, cur *backend.Cursor, wanted backend.Wanted, budget int) (l lookup, _ error) {
	switch {
	case !wanted.Narrows():
		return l, nil
	case len(wanted.IDs) == 0:
		return lookup{narrow: true, numbers: wanted.Numbers}, nil
	}
	x := s.indexFor(cur)
	if x == nil {
		return l, nil
	}
	select {
	case x.turn <- struct{}{}:
	case <-ctx.Done():
		return l, ctx.Err()
	}
	defer func() { <-x.turn }()
	l.work = x.catchUp(cur.End, budget)
	l.behind = x.next < cur.End && l.work >= budget
	if x.next >= cur.End {
		l.numbers, l.narrow = x.candidates(wanted.IDs, cur.After == model.FirstPosition(model.StateReady))
	}
	x.sweep(model.BrowsePage) // also if nothing arrives
	x.resize()
	if x.broken {
		s.drop(x)
		return lookup{work: l.work}, nil
	}
	return l, nil
}

// indexFor returns the index of the queue of cur, or nil if there is no room for one, or if a scan is a single page. It sets cur.End.
func (s *idIndexes) indexFor(cur *backend.Cursor) *idIndex {
	var queue weak.Pointer[machine.Queue]
	size := 0
	s.state.InQueue(cur.QueueID, func(q *machine.Queue) {
		cur.End = cmp.Or(cur.End, q.NextSeq)
		size = q.Size()
		if size > model.BrowsePage {
			queue = weak.Make(q)
		}
	})
	if size <= model.BrowsePage {
		return nil
	}
	defer s.watch()
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.all[cur.QueueID]
	if x != nil && x.queue == queue {
		x.used = true
		return x
	}
	s.dropLocked(x)
	if s.closed {
		return nil
	}
	x = &idIndex{
		core: s.core, id: cur.QueueID, queue: queue, turn: make(chan struct{}, 1), entries: btree.New(idEntry.after), size: size, used: true,
	}
	x.cache = s.env.Gate.NewCache(idEntryBytes*int64(size), func() { s.drop(x) })
	if x.cache == nil {
		return nil
	}
	if s.all == nil {
		s.all = map[model.QueueID]*idIndex{}
	}
	s.all[x.id] = x
	return x
}

func (s *idIndexes) drop(x *idIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropLocked(x)
}

// dropLocked drops x, which may be nil. A lookup that is using x finds that out when it resizes x.
func (s *idIndexes) dropLocked(x *idIndex) {
	if x != nil && s.all[x.id] == x {
		x.cache.Release()
		delete(s.all, x.id)
	}
}

// watch sets the timer for dropIdle, if there are indexes and it is not set.
func (s *idIndexes) watch() {
	s.mu.Lock()
	begins := !s.watching && len(s.all) > 0
	s.watching = s.watching || begins
	s.mu.Unlock()
	if !begins {
		return
	}
	stop := s.env.Clock.AfterFunc(idleInterval, s.dropIdle)
	s.mu.Lock()
	s.stopTimer = stop
	closed := s.closed
	s.mu.Unlock()
	if closed {
		stop()
	}
}

func (s *idIndexes) dropIdle() {
	defer s.watch()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watching = false
	for _, x := range s.all {
		if !x.used {
			s.dropLocked(x)
		}
		x.used = false
	}
}

func (s *idIndexes) close() {
	s.mu.Lock()
	s.closed = true
	for _, x := range s.all {
		s.dropLocked(x)
	}
	stop := s.stopTimer
	s.mu.Unlock()
	if stop != nil {
		stop()
	}
}
