package replica

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// DeadLetters reports each dying message of a replica to Hooks.DeadLetter: once in each term of this leader, and in the order of death.
//
// A new leader applies commands before its machine has repeated the pending effects, and while it does so in steps. A message that dies
// then would overtake those that the last leader has left. So it is reported by the repetition, or after it.
type DeadLetters struct {
	core
	term atomic.Uint64 // changes under the replica lock

	// The replica lock guards the fields below.
	phase  reportPhase
	held   []machine.Effect // the messages that have died during the repetition
	isHeld map[dyingKey]bool
}

type dyingKey struct {
	queue model.QueueID
	seq   uint64
}

// reportPhase says where a forward effect comes from, relative to the repetition.
type reportPhase byte

const (
	beforeRepetition reportPhase = iota
	inStep                       // it is a repeated effect
	betweenSteps
	afterRepetition
)

// Term identifies the reports that are valid. Work on those of another term must stop: some of it was dropped when this node did not lead,
// so the rest would go out of order.
func (d *DeadLetters) Term() uint64 { return d.term.Load() }

// endTermLocked makes all reports so far invalid. There are no others until the next repetition.
func (d *DeadLetters) endTermLocked() {
	d.term.Add(1)
	d.enterLocked(beforeRepetition)
}

func (d *DeadLetters) enterLocked(phase reportPhase) {
	d.phase = phase
	if phase == inStep || phase == betweenSteps {
		return
	}
	if phase == afterRepetition {
		for i := range d.held {
			d.reportLocked(&d.held[i])
		}
	}
	d.held = nil
	d.isHeld = nil
}

func (d *DeadLetters) reportLocked(e *machine.Effect) {
	key := dyingKey{e.Queue, e.Seq}
	switch {
	case d.phase == afterRepetition, d.phase == inStep && !d.isHeld[key]:
		d.env.On.DeadLetter(e, d.Term())
	case d.phase == betweenSteps:
		if d.isHeld == nil {
			d.isHeld = map[dyingKey]bool{}
		}
		d.isHeld[key] = true
		d.held = append(d.held, *e)
	}
}
