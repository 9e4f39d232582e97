package health

// UnknownKinds has the messages that a worker has released because it has no handler for their kind. It is not part of the state. After a
// restart it fills again, since such a message keeps coming back.
type UnknownKinds struct {
	// Both map the number of a message to its deliveries at the time, so that its next delivery makes the element invalid. They are for
	// lookup only, and never walked. When recent is full, it replaces older.
	recent, older map[uint64]uint32
}

// maxPassedOn bounds each of the two maps, whose memory the memory limit does not count.
const maxPassedOn = 25_000

// Add records the release of the message with a number, which has had that many deliveries.
func (p *UnknownKinds) Add(number uint64, deliveries uint32) {
	p.Remove(number)
	if len(p.recent) >= maxPassedOn {
		p.older = p.recent
		p.recent = nil
	}
	if p.recent == nil {
		p.recent = map[uint64]uint32{}
	}
	p.recent[number] = deliveries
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
	return deliveries > 0 && (p.recent[number] == deliveries || p.older[number] == deliveries)
}

// IsEmpty reports whether no message is remembered.
func (p *UnknownKinds) IsEmpty() bool { return p.recent == nil }
