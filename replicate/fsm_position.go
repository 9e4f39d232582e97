package replicate

import "github.com/boursemq/bourse/replicate/internal/layout"

// The results of replica.Update for a batch. Only verdictApplied changes the state.
const (
	verdictApplied = 1 + iota // the batch was the next one in its epoch
	verdictRepeat             // it was applied before, from an earlier attempt
	verdictGap                // a batch before it is missing
	verdictStale              // its epoch is over
)

// position is how far the order of batches has come. It is part of the replicated state: after the same entry it is
// equal on all replicas.
//
//  1. epoch never decreases. It is the term of the leader that opened it.
//  2. Exactly the batches 1 to seq of the epoch are applied, each once and in order.
//  3. Once an epoch is over, no batch of it is applied any more.
//
// The batches of epochs go through the log of the leader, so one epoch at a time is enough to recognise repeats, however
// many nodes and leaders there were. What all nodes propose is in streams, one for each node.
type position struct {
	epoch    uint64
	seq      uint64
	commands uint64 // number of commands applied so far, which is the Index of the last one
	streams  streams
	members  *logged        // nil: the members are fixed or have not changed yet, or this is not the metadata group
	layout   *layout.Layout // nil: the cluster is not placed or has no groups yet, or this is not the metadata group
}

// judge decides about a batch, and advances the position if the batch is accepted.
func (p *position) judge(h header, payload []byte) uint64 {
	switch h.kind {
	case batchBegins:
		return p.streams.begin(h, nodeOf(payload))
	case batchForgets:
		p.streams.forget(nodeOf(payload))
		return verdictApplied
	case batchStreamed:
		verdict := p.streams.judge(h)
		if verdict == verdictApplied {
			p.commands += uint64(h.commands)
		}
		return verdict
	}
	switch {
	case h.epoch < p.epoch || h.epoch == 0: // no term is 0
		return verdictStale
	case h.kind == batchOpens && h.epoch == p.epoch:
		return verdictRepeat
	case h.kind == batchOpens:
		p.epoch = h.epoch
		p.seq = 0
		return verdictApplied
	case h.epoch > p.epoch: // its opening is missing
		return verdictGap
	case h.seq <= p.seq:
		return verdictRepeat
	case h.seq > p.seq+1:
		return verdictGap
	}
	p.seq++
	p.commands += uint64(h.commands)
	return verdictApplied
}
