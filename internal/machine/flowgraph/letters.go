package flowgraph

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// letters says which messages of a queue are dead letters of steps. That includes a step that is dying in its own queue. The queue reports
// when such a message arrives, dies and leaves, so that the graph knows where to find it, and when it is gone (copies.go).
//
// The queue does not know whether the flow still exists. A record therefore lasts as long as its message.
//
// Invariants, tested by Check:
//  1. Each letter is a message of the queue, unless the sweep after a purge has yet to reach it.
//  2. wanted has exactly the letters with a target.
type letters struct {
	all    *btree.Tree[letter] // nil, like wanted, until there is a letter
	wanted *btree.Tree[letter]

	// A long purge may have removed the letters with numbers in [from, below). Both are 0 if none is left to check.
	from, below uint64
}

type letter struct {
	number uint64
	flow   model.IDKey
	step   model.StepKey
	target model.QueueID // the queue of the step, if the graph has asked for a replay
	rank   Rank
}

var newLetters = btree.Maker(func(a, b letter) bool { return b.number < a.number }, nil)

// Rank orders the dead letters of one step. A retry takes the highest, which has the latest progress.
type Rank uint16

const (
	editedRank Rank = 1              // an edited letter precedes the other copies from the same death
	newestRank Rank = math.MaxUint16 // of a step that is dying in its own queue
)

// RankOf returns the rank of a dead letter with a history. Only failures count, since an old copy can expire from queue to queue.
func RankOf(deaths []model.Death) Rank {
	failures := 0
	for _, d := range deaths {
		if d.Reason == model.ReasonRejected || d.Reason == model.ReasonDeliveryLimit {
			failures += d.Count
		}
	}
	return Rank(min(failures, math.MaxUint16/2-1)) * 2
}

func (l *letters) put(x letter) {
	if l.all == nil {
		l.all = newLetters()
		l.wanted = newLetters()
	}
	btree.ReplaceOrInsert(l.all, x)
	if x.target != 0 {
		btree.ReplaceOrInsert(l.wanted, x)
	} else {
		btree.Delete(l.wanted, x)
	}
}

func (s *State) announce(x letter, kind EventKind) {
	s.letters.put(x)
	s.send(model.ParkingID, Event{Kind: kind, Flow: x.flow, Step: x.step, Number: x.number, Rank: x.rank})
}

// HasLetters reports whether any message of the queue is the dead letter of a step. s may be nil.
func (s *State) HasLetters() bool { return s != nil && btree.Len(s.letters.all) > 0 }

// AddLetter records that the message with a number is the dead letter of a step, and tells its flow.
func (s *State) AddLetter(number uint64, flow model.IDKey, step model.StepKey, rank Rank) {
	s.announce(letter{number: number, flow: flow, step: step, rank: rank}, EventLetter)
}

// LetterEdited tells the flow of a dead letter that it was edited. Like the next two, it returns false for any other message.
func (s *State) LetterEdited(number uint64) bool {
	x, ok := btree.Get(s.letters.all, letter{number: number})
	if ok {
		x.rank |= editedRank
		s.announce(x, EventLetter)
	}
	return ok
}

// LetterDies tells the flow of a dead letter that it is being dead-lettered again, and cannot be replayed meanwhile.
func (s *State) LetterDies(number uint64) bool {
	x, ok := btree.Get(s.letters.all, letter{number: number})
	if ok {
		x.target = 0
		s.announce(x, EventLetterDies)
	}
	return ok
}

// LetterLeft forgets a dead letter, and tells its flow either which queues have it now, or how it was lost.
func (s *State) LetterLeft(number uint64, targets []model.QueueID, loss model.LetterLoss) bool {
	x, ok := btree.Get(s.letters.all, letter{number: number})
	if !ok {
		return false
	}
	btree.Delete(s.letters.all, x)
	btree.Delete(s.letters.wanted, x)
	n := Event{Kind: EventLeft, Flow: x.flow, Step: x.step, Number: number, Loss: loss}
	if loss == model.LossNone {
		n.Text = encodeQueues(targets[:min(len(targets), maxLetters)]...)
	}
	s.send(model.ParkingID, n)
	return true
}

// IsLetter reports whether the message with a number is the dead letter of a step.
func (s *State) IsLetter(number uint64) bool { return btree.Has(s.letters.all, letter{number: number}) }

// WantLetter applies an EventReplay to a message that is in the queue and not dying. It reports whether the broker has to replay it.
func (s *State) WantLetter(n *Event) bool {
	x, ok := btree.Get(s.letters.all, letter{number: n.Number})
	if !ok {
		// A dead letter that returns to a dead-letter queue where it has died looks like a replayed step to that queue.
		_, ok = s.links.remove(n.Number)
		x = letter{number: n.Number, flow: n.Flow, step: n.Step}
	}
	targets := decodeQueues(n.Text)
	if !ok || len(targets) != 1 {
		return false
	}
	x.target = targets[0]
	s.extended = true
	s.letters.put(x)
	return true
}

// IsWanted reports whether the message with a number is a dead letter that its flow has asked for. s may be nil.
func (s *State) IsWanted(number uint64) bool {
	return s != nil && btree.Has(s.letters.wanted, letter{number: number})
}

// WantedLetter is a dead letter that the broker has to replay for a retry.
type WantedLetter struct {
	Number uint64
	Target model.QueueID
}

// WantedLetters returns up to n of those with numbers above after. s may be nil.
func (s *State) WantedLetters(after uint64, n int) (some []WantedLetter) {
	if s != nil {
		btree.AscendGreaterOrEqual(s.letters.wanted, letter{number: after + 1}, func(x letter) bool {
			some = append(some, WantedLetter{x.number, x.target})
			return len(some) < n
		})
	}
	return some
}

// StartLetterSweep makes NextLetters visit the dead letters with numbers under below, after a long purge.
func (s *State) StartLetterSweep(below uint64) {
	s.letters.from = 0
	s.letters.below = below
}

// SweepingLetters reports whether NextLetters has something to do.
func (s *State) SweepingLetters() bool { return s.letters.below != 0 }

// NextLetters advances that sweep, and returns the ascending numbers of up to LinkSpan dead letters.
func (s *State) NextLetters() (numbers []uint64) {
	l := &s.letters
	btree.AscendGreaterOrEqual(l.all, letter{number: l.from}, func(x letter) bool {
		if x.number >= l.below {
			return false
		}
		numbers = append(numbers, x.number)
		return len(numbers) < LinkSpan
	})
	if len(numbers) < LinkSpan {
		l.from = 0
		l.below = 0
	} else {
		l.from = numbers[LinkSpan-1] + 1
	}
	return numbers
}
