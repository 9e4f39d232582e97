package replicate

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
)

// stream proposes numbers and notes how each try ended.
type stream struct {
	tb      testing.TB
	mu      sync.Mutex
	changed *sync.Cond
	tries   []*try
	again   []uint32 // numbers that were refused
	open    int
	first   uint32 // its numbers are above this one
}

type try struct {
	of     *stream
	id     uint64 // try in the upper half, number in the lower
	number uint32
	extra  int // bytes beyond the usual size
	dones  int
	err    error
}

func newStream(tb testing.TB) *stream {
	s := &stream{tb: tb}
	s.changed = sync.NewCond(&s.mu)
	return s
}

func (t *try) AppendTo(dst []byte) []byte {
	return append(dst, enginetest.Command(t.id, 100+int(t.number%900)+t.extra, t.number%7 == 0)...)
}

func (t *try) Durable() bool { return true }

func (t *try) Done(_ bourse.Answer, err error) {
	s := t.of
	s.mu.Lock()
	defer s.mu.Unlock()
	t.dones++
	t.err = err
	s.open--
	if err != nil && !errors.Is(err, bourse.ErrUnknownOutcome) {
		s.again = append(s.again, t.number)
	}
	s.changed.Broadcast()
}

// run proposes the next n numbers, at most window at once, calling at with each number's
// count before. It returns when all have ended.
func (s *stream) run(n, window int, leader func() bourse.Log, at func(i int)) {
	s.tb.Helper()
	next, proposed, n := s.first+1, 0, int(s.first)+n
	deadline := time.Now().Add(kitPatience)
	for {
		s.mu.Lock()
		for s.open >= window || s.open > 0 && len(s.again) == 0 && next > uint32(n) {
			s.changed.Wait()
		}
		var number uint32
		switch {
		case len(s.again) > 0:
			number = s.again[0]
			s.again = s.again[1:]
		case next <= uint32(n):
			number = next
			next++
		default:
			s.mu.Unlock()
			return
		}
		t := &try{of: s, number: number, id: uint64(len(s.tries)+1)<<32 | uint64(number)}
		s.tries = append(s.tries, t)
		s.open++
		s.mu.Unlock()
		at(proposed)
		proposed++
		for {
			l := leader()
			if l != nil {
				err := l.Propose(t)
				if err == nil {
					break
				}
				if !errors.Is(err, bourse.ErrNotLeader) && !errors.Is(err, bourse.ErrClosed) {
					s.tb.Fatalf("Propose: %v", err)
				}
			}
			if time.Now().After(deadline) {
				s.tb.Fatalf("no leader within %v", kitPatience)
			}
			kitPoll(func() bool { return leader() != nil })
		}
	}
}

// ended checks that the proposal has ended once, with an error that matches want.
func (t *try) ended(tb testing.TB, want error) {
	tb.Helper()
	if want == nil && t.err != nil || !errors.Is(t.err, want) || t.dones != 1 {
		tb.Fatalf("command %d was done %d times with %v, want once with %v", t.id, t.dones, t.err, want)
	}
}

// check compares the machines with each other and with what the tries were told.
func (s *stream) check(ms ...*enginetest.Machine) (confirmed, refused, unknown int) {
	s.tb.Helper()
	for _, m := range ms {
		for _, p := range m.Problems() {
			s.tb.Error(p)
		}
	}
	for _, m := range ms[1:] {
		if diff := m.Diff(ms[0]); diff != "" {
			s.tb.Fatalf("replicas differ: %s", diff)
		}
		if m.Hash() != ms[0].Hash() {
			s.tb.Fatalf("replicas differ in their hash")
		}
	}
	there, byNumber, last := map[uint64]int{}, map[uint32]int{}, uint64(0)
	for i, l := range ms[0].Lines() {
		if l.ID>>32 <= last {
			s.tb.Fatalf("command %d is try %d, after try %d", i+1, l.ID>>32, last)
		}
		last = l.ID >> 32
		there[l.ID]++
		byNumber[uint32(l.ID)]++
	}
	for _, t := range s.tries {
		switch {
		case t.dones != 1:
			s.tb.Fatalf("try %d of number %d was done %d times", t.id>>32, t.number, t.dones)
		case t.err == nil:
			confirmed++
			if there[t.id] != 1 || byNumber[t.number] != 1 {
				s.tb.Fatalf("number %d was confirmed and is there %d times", t.number, byNumber[t.number])
			}
		case errors.Is(t.err, bourse.ErrUnknownOutcome):
			unknown++
			if byNumber[t.number] > 1 {
				s.tb.Fatalf("number %d of unknown outcome is there %d times", t.number, byNumber[t.number])
			}
		default:
			refused++
			if there[t.id] != 0 {
				s.tb.Fatalf("number %d was refused with %v and is there", t.number, t.err)
			}
		}
	}
	return confirmed, refused, unknown
}
