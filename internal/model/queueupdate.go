package model

// mutable has a setter for the fields that Broker.Update can change. The others are fixed when a queue is declared: Name, Transient,
// Exclusive, AutoDelete, DeleteOnCancel, AtomicSet, Shards, Note, AllowGet and SingleActiveConsumer. The last is fixed because several
// consumers might have unacked messages when it is switched on.
var mutable = []func(q *Settings, to *Settings){
	func(q, to *Settings) { q.Priorities = to.Priorities },
	func(q, to *Settings) {
		q.Fairness = to.Fairness
		q.BumpOnRedelivery = to.BumpOnRedelivery
	},
	func(q, to *Settings) {
		q.MaxMessages = to.MaxMessages
		q.MaxBytes = to.MaxBytes
		q.Overflow = to.Overflow
	},
	func(q, to *Settings) { q.MaxRetries = to.MaxRetries },
	func(q, to *Settings) { q.Retry = to.Retry },
	func(q, to *Settings) { q.AckDeadline = to.AckDeadline },
	func(q, to *Settings) { q.TTL = to.TTL },
	func(q, to *Settings) { q.GroupConcurrency = to.GroupConcurrency },
	func(q, to *Settings) { q.Rate = to.Rate },
	func(q, to *Settings) { q.DeadLetter = to.DeadLetter },
	func(q, to *Settings) { q.Dedup = to.Dedup },
	func(q, to *Settings) { q.Inbox = to.Inbox },
	func(q, to *Settings) { q.Status = to.Status },
	func(q, to *Settings) { q.Expires = to.Expires },
	func(q, to *Settings) {
		q.Concurrency = to.Concurrency
		q.GroupRate = to.GroupRate
	},
	func(q, to *Settings) { q.BackoffFreesGroup = to.BackoffFreesGroup },
	func(q, to *Settings) { q.GroupMaxMessages = to.GroupMaxMessages },
	func(q, to *Settings) { q.Replicas = to.Replicas },
	func(q, to *Settings) { q.setParityBits(to.parityBits()) },
}

// WithMutableOf returns d with the mutable fields of to.
func (d Settings) WithMutableOf(to *Settings) Settings {
	for _, set := range mutable {
		set(&d, to)
	}
	return d
}
