package testkit

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
)

// Stream proposes numbers and notes how each try ended.
type Stream struct {
	tb      testing.TB
	mu      sync.Mutex
	changed *sync.Cond
	Tries   []*Try
	again   []uint32 // numbers that were refused
	Open    int
	First   uint32 // its numbers are above this one
}

// Try is one attempt of a Stream to propose a number. It is a logapi.Proposal, and notes how it has ended.
type Try struct {
	Of     *Stream
	ID     uint64 // try in the upper half, number in the lower
	Number uint32
	Extra  int // bytes beyond the usual size
	Dones  int
	Err    error
}

// NewStream returns a stream that has proposed nothing.
func NewStream(tb testing.TB) *Stream {
	s := &Stream{tb: tb}
	s.changed = sync.NewCond(&s.mu)
	return s
}

// AppendTo implements logapi.Proposal.
func (t *Try) AppendTo(dst []byte) []byte {
	return append(dst, enginetest.Command(t.ID, 100+int(t.Number%900)+t.Extra, t.Number%7 == 0)...)
}

// Durable implements logapi.Proposal.
func (t *Try) Durable() bool { return true }

// Done implements logapi.Proposal.
func (t *Try) Done(_ logapi.Answer, err error) {
	s := t.Of
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Dones++
	t.Err = err
	s.Open--
	if err != nil && !errors.Is(err, bourse.ErrUnknownOutcome) {
		s.again = append(s.again, t.Number)
	}
	s.changed.Broadcast()
}

// Run proposes the next n numbers, at most window at once, calling at with each number's
// count before. It returns when all have ended.
func (s *Stream) Run(n, window int, leader func() logapi.Log, at func(i int)) {
	s.tb.Helper()
	next, proposed, n := s.First+1, 0, int(s.First)+n
	deadline := time.Now().Add(Timeout)
	for {
		s.mu.Lock()
		for s.Open >= window || s.Open > 0 && len(s.again) == 0 && next > uint32(n) {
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
		t := &Try{Of: s, Number: number, ID: uint64(len(s.Tries)+1)<<32 | uint64(number)}
		s.Tries = append(s.Tries, t)
		s.Open++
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
				s.tb.Fatalf("no leader within %v", Timeout)
			}
			Poll(func() bool { return leader() != nil })
		}
	}
}

// Ended checks that the proposal has ended once, with an error that matches want.
func (t *Try) Ended(tb testing.TB, want error) {
	tb.Helper()
	if want == nil && t.Err != nil || !errors.Is(t.Err, want) || t.Dones != 1 {
		tb.Fatalf("command %d was done %d times with %v, want once with %v", t.ID, t.Dones, t.Err, want)
	}
}

// Check compares the machines with each other and with what the tries were told.
func (s *Stream) Check(ms ...*enginetest.Machine) (confirmed, refused, unknown int) {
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
	for _, t := range s.Tries {
		switch {
		case t.Dones != 1:
			s.tb.Fatalf("try %d of number %d was done %d times", t.ID>>32, t.Number, t.Dones)
		case t.Err == nil:
			confirmed++
			if there[t.ID] != 1 || byNumber[t.Number] != 1 {
				s.tb.Fatalf("number %d was confirmed and is there %d times", t.Number, byNumber[t.Number])
			}
		case errors.Is(t.Err, bourse.ErrUnknownOutcome):
			unknown++
			if byNumber[t.Number] > 1 {
				s.tb.Fatalf("number %d of unknown outcome is there %d times", t.Number, byNumber[t.Number])
			}
		default:
			refused++
			if there[t.ID] != 0 {
				s.tb.Fatalf("number %d was refused with %v and is there", t.Number, t.Err)
			}
		}
	}
	return confirmed, refused, unknown
}
