package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// handler is the delivery of a step that was cancelled while a consumer had it. The queue has a hold for that delivery, and reports when
// the hold ends: OnFailure and a retry wait for that. If the consumer acks, the step has succeeded after all.
type handler struct {
	consumer model.ConsumerID
	tag      uint64
	flow     model.IDKey
	step     model.StepKey
	number   uint64 // that the message had
}

func (a handler) before(b handler) bool {
	return a.consumer < b.consumer || a.consumer == b.consumer && a.tag < b.tag
}

var newHandlers = btree.Maker(func(a, b handler) bool { return b.before(a) }, nil)

// AddHandler records the delivery of a step for which End has just returned an event with Running.
func (s *State) AddHandler(consumer model.ConsumerID, tag uint64, ended *Event) {
	if s.handlers == nil {
		s.handlers = newHandlers()
	}
	btree.ReplaceOrInsert(s.handlers, handler{consumer, tag, ended.Flow, ended.Step, ended.Number})
}

// HasHandler reports whether a flow waits for the end of a cancelled delivery. s may be nil.
func (s *State) HasHandler(consumer model.ConsumerID, tag uint64) bool {
	return s != nil && btree.Has(s.handlers, handler{consumer: consumer, tag: tag})
}

// HandledNumber returns the number that the message of such a delivery had, or 0 if there is no such delivery. s may be nil.
func (s *State) HandledNumber(consumer model.ConsumerID, tag uint64) uint64 {
	if s == nil {
		return 0
	}
	h, _ := btree.Get(s.handlers, handler{consumer: consumer, tag: tag})
	return h.number
}

// HandlerReturned tells the flow that such a delivery has ended. HasHandler must be true for it.
func (s *State) HandlerReturned(consumer model.ConsumerID, tag uint64, outcome model.StepOutcome, result string) {
	h, _ := btree.Delete(s.handlers, handler{consumer: consumer, tag: tag})
	s.send(model.ParkingID, Event{Kind: EventReturned, Flow: h.flow, Step: h.step, Number: h.number, Outcome: outcome, Text: result})
}

// MoveHandler follows such a delivery to the new id of its consumer. HasHandler must be true for it.
func (s *State) MoveHandler(consumer model.ConsumerID, tag uint64, to model.ConsumerID) {
	h, _ := btree.Delete(s.handlers, handler{consumer: consumer, tag: tag})
	h.consumer = to
	btree.ReplaceOrInsert(s.handlers, h)
}

// Handlers yields the deliveries for which HasHandler is true.
func (s *State) Handlers(yield func(consumer model.ConsumerID, tag uint64) bool) {
	btree.Ascend(s.handlers, func(h handler) bool { return yield(h.consumer, h.tag) })
}

// ReportCutShort tells the flow of the linked message with a number that a handler has returned with an unknown effect. The event has no
// number, since the step stays in its queue.
func (s *State) ReportCutShort(number uint64) {
	x, _ := s.links.find(number)
	step := x.step + model.StepKey(number-x.first)
	s.send(model.ParkingID, Event{Kind: EventReturned, Flow: x.flow, Step: step, Outcome: model.StepRunUnknown})
}
