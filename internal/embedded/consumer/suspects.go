package consumer

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A delivery with Crashes is a suspect. It stays in the buffer, and so do those behind it, until the program asks for it, the gate of the
// process has admitted it, and the queue has recorded its start. A crash therefore counts only for the suspects that the program has seen.

// suspectRetry is the longest time between two attempts to start a suspect. One that would have to wait longer is postponed if it may be.
const suspectRetry = time.Second

// maxStall is the longest wait for which a suspect holds up the messages behind it. Beyond that, their progress goes before their order.
const maxStall = 2 * time.Minute

// suspectStart is the state of a consumer's attempts to start the suspect at the head of its buffer. Consumer.mu guards it.
type suspectStart struct {
	underWay  bool
	keptTag   uint64      // the delivery that the queue has refused to postpone
	stopTimer func() bool // stops the timer of the next attempt; may be nil
}

// suspectDelivery implements suspect.Delivery.
type suspectDelivery struct {
	consumer *Consumer
	ticket   backend.Ticket
}

func (d suspectDelivery) Over() bool {
	return d.consumer.Err() != nil || len(d.consumer.Ended([]backend.Ticket{d.ticket})) > 0
}

func (d suspectDelivery) Share() {
	if !d.Over() {
		_ = d.consumer.log.PostAs(commandlog.LikeAnAck, d.command(machine.StartShared)) // after an error the delivery ends with its log
	}
}

func (d suspectDelivery) Wake() { d.consumer.wake() }

func (d suspectDelivery) command(action machine.SuspectAction) commandlog.Encoder {
	c := d.consumer
	return machine.Suspect{Queue: c.queue.ID, Consumer: c.id, Tag: d.ticket.Tag, Slot: d.ticket.Slot, Action: action}.AppendTo
}

// gateOf returns the gate of the process that a listener belongs to.
func (s *Set) gateOf(listener backend.Listener) *suspect.Gate {
	if other, ok := listener.(suspect.Process); ok {
		return other.SuspectGate()
	}
	return &s.env.Suspects
}

func (c *Consumer) suspectIsNextLocked() bool {
	return c.first < len(c.buffer) && c.buffer[c.first].Crashes != 0
}

// askForSuspectLocked is called when the program wants the next delivery. If that is a suspect, it begins an attempt to start it. It uses a
// timer and not a goroutine, because a TestClock waits for its timers.
func (c *Consumer) askForSuspectLocked() {
	if !c.suspectIsNextLocked() || c.suspect.underWay || c.stopping.Load() || !c.mayStart() {
		return
	}
	c.suspect.underWay = true
	c.suspect.cancelRetry()
	next := &c.buffer[c.first]
	d := suspectDelivery{c, next.Ticket}
	known := suspect.Case{Crashes: next.Crashes, NearLimit: next.NearLimit, InPlace: c.suspect.keptTag == next.Tag}
	if c.credit == 0 && c.queue.MaxRetries == model.NoLimit { // none of them can die, and the program may hold them all until it ends
		known.Crashes = model.SuspectCrashes
	}
	message := suspect.Message{Queue: c.queue.ID, Ref: next.Ref, Part: next.Part, Overlay: next.Overlay}
	c.env.Clock.AfterFunc(0, func() { c.endAttempt(c.startSuspect(d, message, known)) })
}

func (s *suspectStart) cancelRetry() {
	if s.stopTimer != nil {
		s.stopTimer()
		s.stopTimer = nil
	}
}

// endAttempt wakes the program, which then asks again: at once, or after retry if that is positive and the gate is still in use.
func (c *Consumer) endAttempt(retry time.Duration, refused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.suspect.underWay = false
	switch {
	case c.ended != nil:
	case retry == 0 || refused && !c.gate.InUse(): // the gate's wake-up may have come during the attempt
		c.wake()
	default:
		c.suspect.stopTimer = c.env.Clock.AfterFunc(retry, c.wake)
	}
}

// startSuspect makes one attempt. It returns when the next one is due, and whether the gate has refused d.
func (c *Consumer) startSuspect(d suspectDelivery, message suspect.Message, known suspect.Case) (retry time.Duration, refused bool) {
	if c.mayHaveCrashed() { // d would join the suspect that has caused the crash
		return suspectRetry, false
	}
	own, now := c.env.Clock.Own(), c.env.Now()
	if !known.InPlace && c.gate.Probation.Postpones(message, own, now) {
		next, requeued := c.postpone(d, machine.Postpone)
		if requeued {
			c.gate.Probation.NotePostponed(message, now)
		}
		return next, false
	}
	admitted := c.gate.Enter(d, known, own)
	switch {
	case admitted.Wait > suspectRetry && !known.InPlace:
		retry, _ = c.postpone(d, machine.Postpone)
		return retry, false
	case admitted.Wait > maxStall:
		retry, _ = c.postpone(d, machine.StepAside)
		return retry, false
	case admitted.Wait > 0:
		return min(admitted.Wait, suspectRetry), true
	case admitted.AloneFor > 0:
		d.ifAliveAfter(admitted.AloneFor, d.Share)
	}
	action := machine.StartShared
	if admitted.Alone {
		action = machine.StartAlone
	}
	answer, err := c.log.Call(c.session(), c.startDurability(commandlog.LikeAnAck), d.command(action))
	if err == nil && answer.Code == machine.AnswerOK {
		c.renewWaiting()
		if c.markStarted(d.ticket.Tag) {
			return 0, false
		}
	}
	c.gate.Leave(func(running suspect.Delivery) bool { return running == d })
	if err != nil {
		return suspectRetry, false
	}
	c.dropSuspect(d.ticket.Tag)
	return 0, false
}

// renewWaiting restarts the ack deadline of each buffered delivery that has used a tenth of it. Its job might otherwise fail because of
// the time that it has waited for the gate.
func (c *Consumer) renewWaiting() {
	whole := max(c.AckDeadline(), c.lease.MinAckDeadline())
	c.ExtendWaiting(whole, c.env.Now()+model.Instant(whole-whole/10))
}

// postpone asks the queue to requeue d, and returns when the next attempt is due, and whether the queue has done so.
func (c *Consumer) postpone(d suspectDelivery, action machine.SuspectAction) (retry time.Duration, requeued bool) {
	answer, err := c.log.Call(c.session(), commandlog.LikeAnAck, d.command(action))
	switch {
	case err != nil || answer.Code == machine.AnswerHeld && action == machine.StepAside:
		return suspectRetry, false
	case answer.Code == machine.AnswerHeld:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.suspect.keptTag = d.ticket.Tag
	default:
		c.dropSuspect(d.ticket.Tag)
	}
	return 0, answer.Code == machine.AnswerOK
}

// markStarted lets Take return a suspect. It returns false if the delivery has left the buffer meanwhile.
func (c *Consumer) markStarted(tag uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, found := c.findLocked(tag)
	if found {
		c.buffer[i].Crashes = 0
	}
	return found
}

// dropSuspect removes a delivery that has ended from the buffer.
func (c *Consumer) dropSuspect(tag uint64) {
	c.mu.Lock()
	if i, found := c.findLocked(tag); found {
		c.buffer = slices.Delete(c.buffer, i, i+1)
	}
	c.mu.Unlock()
	c.notify(backend.Answered) // a pool may have a handler that waits for it
}

// leaveGate lets the next suspect start if one of the deliveries with the tags from first to last, which have ended, was a suspect.
func (c *Consumer) leaveGate(first, last uint64) {
	if !c.gate.InUse() {
		return
	}
	c.gate.Leave(func(running suspect.Delivery) bool {
		d, _ := running.(suspectDelivery)
		return d.consumer == c && first <= d.ticket.Tag && d.ticket.Tag <= last
	})
}
