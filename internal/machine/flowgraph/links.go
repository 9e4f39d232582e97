package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// links says which messages of a queue are steps of flows. A message loses its link when it is acked, dies or is removed, and the same
// command sends its flow an event.
//
// Invariants, tested by Check:
//  1. All trees hold the same links, and each link has a message.
//  2. A linked message is ready, delayed or unacked, unless the sweep after a purge has yet to reach it.
type links struct {
	byNumber *btree.Tree[link] // nil, like byFlow and byStep, until there is a link
	byFlow   *btree.Tree[keyed]
	byStep   *btree.Tree[stepIndexEntry]
	sweeps   []sweep // in order
}

// link covers up to 64 messages whose numbers and step keys rise together, as they do in a batch. live has a bit for each of them.
type link struct {
	first    uint64 // the number of the message of bit 0
	live     uint64
	step     model.StepKey // the key of the step of bit 0
	flow     model.IDKey
	replayed bool // the link is for a single message, which has died before
	keep     bool // the link is for a single message, which is saved when it is acked
}

// LinkSpan is how many messages one link covers at most.
const LinkSpan = 64

// sweep ends the links of the messages with numbers in [from, below). With the key of a flow, it cancels the messages of that flow. With
// the zero key, it reports the messages that a long purge has removed.
type sweep struct {
	flow        model.IDKey
	from, below uint64
	keep        bool // the cancelled messages are saved
	confirm     bool // the sweep ends with an EventEcho
}

var newLinks = btree.Maker(func(a, b link) bool { return b.first < a.first }, nil)

func (l *links) put(x link) {
	if l.byNumber == nil {
		l.byNumber = newLinks()
		l.byFlow = newLinkKeys()
		l.byStep = newStepIndex()
	}
	if _, had := btree.ReplaceOrInsert(l.byNumber, x); !had {
		btree.ReplaceOrInsert(l.byFlow, keyed{x.flow, x.first})
		btree.ReplaceOrInsert(l.byStep, x.indexEntry())
	}
}

// Link records that the message with a number, which is the newest of its queue, is a step.
func (s *State) Link(number uint64, flow model.IDKey, step model.StepKey, replayed bool) {
	l := &s.links
	if btree.Len(l.byNumber) > 0 && !replayed {
		x, _ := btree.Max(l.byNumber)
		if d := number - x.first; d < LinkSpan && x.flow == flow && x.step+model.StepKey(d) == step && !x.replayed && !x.keep {
			x.live |= 1 << d
			btree.ReplaceOrInsert(l.byNumber, x)
			return
		}
	}
	l.put(link{first: number, live: 1, step: step, flow: flow, replayed: replayed})
}

// find returns the link of the message with a number, if that is a step.
func (l *links) find(number uint64) (x link, ok bool) {
	btree.DescendLessOrEqual(l.byNumber, link{first: number}, func(found link) bool { x = found; return false })
	d := number - x.first
	return x, d < LinkSpan && x.live&(1<<d) != 0
}

// remove ends the link of the message with a number, and returns what the link was for that message alone.
func (l *links) remove(number uint64) (link, bool) {
	if l.byNumber == nil {
		return link{}, false
	}
	x, ok := l.find(number)
	if !ok {
		return link{}, false
	}
	d := number - x.first
	x.live &^= 1 << d
	if x.live != 0 {
		btree.ReplaceOrInsert(l.byNumber, x)
	} else {
		btree.Delete(l.byNumber, x)
		btree.Delete(l.byFlow, keyed{x.flow, x.first})
		btree.Delete(l.byStep, x.indexEntry())
	}
	x.step += model.StepKey(d)
	return x, true
}

// End ends the link of the message with a number, completes n, and sends it to the flow. It returns false if the message is no step.
//
// Unless the queue tracks jobs, only the kind and the text of n count. If n has Keep afterwards, the caller must call SaveJob, and if it
// has Running, AddHandler.
func (s *State) End(number uint64, n *Event, tracks bool) bool {
	x, ok := s.links.remove(number)
	if !ok {
		return false
	}
	n.Keep = n.Keep || x.keep && n.Kind == EventDone
	if n.Keep || tracks && (n.Kind != EventDone || x.replayed) {
		n.Number = number
	} else {
		*n = Event{Kind: n.Kind, Text: n.Text}
	}
	n.Flow = x.flow
	n.Step = x.step
	n.Replayed = x.replayed
	if n.Kind == EventDead && n.Number != 0 {
		s.letters.put(letter{number: number, flow: x.flow, step: x.step, rank: newestRank})
	}
	s.send(model.ParkingID, *n)
	return true
}

// LinkReleased is Link for the message of an EventRelease.
func (s *State) LinkReleased(number uint64, n *Event) {
	if !n.Keep {
		s.Link(number, n.Flow, n.Step, false)
		return
	}
	s.extended = true
	s.links.put(link{first: number, live: 1, step: n.Step, flow: n.Flow, keep: true})
}

// Relink is Link for the replayed dead letter of a step, or for its restored job. It also tells the flow that the step is in its queue
// again. how says whether the queue holds the dead letter back, and counts only if the queue tracks jobs.
func (s *State) Relink(number uint64, flow model.IDKey, step model.StepKey, rank Rank, how Return, tracks bool) {
	// The queue cannot know whether the flow needs OnEnd again. If it does not, it discards the job.
	s.links.put(link{first: number, live: 1, step: step, flow: flow, replayed: true, keep: tracks && step == model.KeyOnEnd})
	n := Event{Kind: EventReplayed, Flow: flow, Step: step, Replayed: true}
	if tracks {
		n.Number = number
		n.Rank = rank
		n.Text = string(how)
	}
	s.send(model.ParkingID, n)
}

// HasLinks reports whether any message of the queue is a step.
func (s *State) HasLinks() bool { return btree.Len(s.links.byNumber) > 0 }

// IsLinked reports whether the message with a number is a step.
func (s *State) IsLinked(number uint64) bool {
	_, ok := s.links.find(number)
	return ok
}

// StartSweep starts a sweep of the linked messages with numbers under below: those of one flow, or with the zero key all of them.
func (s *State) StartSweep(flow model.IDKey, below uint64) {
	s.links.sweeps = append(s.links.sweeps, sweep{flow: flow, below: below})
}

// Stop applies an EventStop to the messages with numbers under below.
func (s *State) Stop(n *Event, below uint64) {
	s.extended = true
	s.links.sweeps = append(s.links.sweeps, sweep{flow: n.Flow, below: below, keep: n.Keep, confirm: true})
}

// Probe applies an EventProbe.
func (s *State) Probe(n *Event) {
	if n.Step == 0 && s.SweepingLetters() { // the flow wants to know of all that a purge has removed
		s.Stop(n, 0)
		return
	}
	s.send(model.ParkingID, Event{Kind: EventEcho, Flow: n.Flow, Step: n.Step})
}

// Sweeping reports whether NextSwept has something to do.
func (s *State) Sweeping() bool { return len(s.links.sweeps) > 0 }

// Swept is the messages of one link that a sweep has reached.
type Swept struct {
	First uint64 // the number of the message of bit 0
	Live  uint64 // one bit for each linked message
	Below uint64 // messages with this number or a higher one arrived after the sweep began, and are not part of it
	Purge bool   // the sweep follows a purge, and not the cancellation of a flow
	Keep  bool   // the messages are to be saved

	Replayed bool // the link is for a single message, which has died or was saved before
}

// NextSwept advances the first sweep by one link, and moves that sweep to the end of the list. It returns false, and drops the sweep, if
// the sweep is complete.
func (s *State) NextSwept() (Swept, bool) {
	l := &s.links
	w := l.sweeps[0]
	l.sweeps = l.sweeps[1:]
	if len(l.sweeps) == 0 {
		l.sweeps = nil
	}
	purge := w.flow == model.IDKey{}
	var x link
	if purge {
		btree.AscendGreaterOrEqual(l.byNumber, link{first: w.from}, func(found link) bool {
			x = found
			return false
		})
	} else {
		btree.AscendGreaterOrEqual(l.byFlow, keyed{w.flow, w.from}, func(k keyed) bool {
			if k.key == w.flow {
				x, _ = btree.Get(l.byNumber, link{first: k.seq})
			}
			return false
		})
	}
	if x.live == 0 || x.first >= w.below {
		if w.confirm {
			s.Probe(&Event{Flow: w.flow})
		}
		return Swept{}, false
	}
	w.from = x.first + 1
	l.sweeps = append(l.sweeps, w)
	return Swept{First: x.first, Live: x.live, Below: w.below, Purge: purge, Keep: w.keep, Replayed: x.replayed}, true
}
