package health

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// UnknownKinds has the messages that a worker has released because it has no handler for their kind. It is not part of the state. After a
// restart it fills again, since such a message keeps coming back.
type UnknownKinds struct {
	// Both go by the number of a message. They are for lookup only, and never walked. When recent is full, it replaces older.
	recent, older map[uint64]refusals
}

// refusals are those releases of one message.
type refusals struct {
	deliveries uint32             // of the message at the latest one
	by         []model.ConsumerID // the latest last
}

const (
	// maxPassedOn bounds each of the two maps, whose memory the memory limit does not count.
	maxPassedOn = 25_000
	// maxRefusers bounds the consumers that are remembered for a message.
	maxRefusers = 64
)

// Add records that a consumer has released the message with a number, which has had that many deliveries.
func (p *UnknownKinds) Add(number uint64, deliveries uint32, consumer model.ConsumerID) {
	by := slices.DeleteFunc(p.find(number).by, func(id model.ConsumerID) bool { return id == consumer })
	if len(by) == maxRefusers {
		by = slices.Delete(by, 0, 1)
	}
	p.Remove(number)
	if len(p.recent) >= maxPassedOn {
		p.older = p.recent
		p.recent = nil
	}
	if p.recent == nil {
		p.recent = map[uint64]refusals{}
	}
	p.recent[number] = refusals{deliveries: deliveries, by: append(by, consumer)}
}

func (p *UnknownKinds) find(number uint64) refusals {
	if r, ok := p.recent[number]; ok {
		return r
	}
	return p.older[number]
}

// Remove forgets a message that leaves its queue.
func (p *UnknownKinds) Remove(number uint64) {
	delete(p.recent, number)
	delete(p.older, number)
	if len(p.recent)+len(p.older) == 0 {
		*p = UnknownKinds{}
	}
}

// Has reports whether the latest delivery of a message has ended in such a release.
func (p *UnknownKinds) Has(number uint64, deliveries uint32) bool {
	return deliveries > 0 && p.find(number).deliveries == deliveries
}

// RefusedBy reports whether a consumer is known to have released a message for that reason.
func (p *UnknownKinds) RefusedBy(number uint64, consumer model.ConsumerID) bool {
	return slices.Contains(p.find(number).by, consumer)
}

// IsEmpty reports whether no message is remembered.
func (p *UnknownKinds) IsEmpty() bool { return p.recent == nil }
