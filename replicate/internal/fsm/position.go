package fsm

import (
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// The results of Replica.Update for a batch. Only ResultApplied changes the state.
const (
	ResultApplied   = 1 + iota // the batch was the next one in its epoch
	resultDuplicate            // it was applied before, from an earlier attempt
	resultGap                  // a batch before it is missing
	resultStale                // its epoch is over
)

// position records which batches have been applied. It is part of the replicated state: after the same entry it is equal on all replicas.
//
//  1. epoch never decreases. It is the term of the leader that opened it.
//  2. Exactly the batches 1 to seq of the epoch are applied, each once and in order.
//  3. Once an epoch is over, no batch of it is applied any more.
//
// Only a leader proposes the batches of an epoch, so the latest epoch is enough to recognise duplicates, however many nodes and leaders
// there were. When all nodes propose, each has a stream of its own.
type position struct {
	epoch    uint64
	seq      uint64
	commands uint64 // number of commands applied so far, which is the Index of the last one
	streams  streams
	members  *memberState   // nil if the members are fixed or have not changed yet, or this is not the metadata group
	layout   *layout.Layout // nil if the cluster is not placed or has no groups yet, or this is not the metadata group
}

// advance returns the result for a batch, and advances the position if the batch is accepted.
func (p *position) advance(h raftentry.Header, payload []byte) uint64 {
	switch h.Kind {
	case raftentry.KindBeginStream:
		return p.streams.begin(h, raftentry.NodeOf(payload))
	case raftentry.KindForgetStream:
		p.streams.forget(raftentry.NodeOf(payload))
		return ResultApplied
	case raftentry.KindRevival:
		p.streams = streams{}
		p.commands += raftentry.RevivalCommands + uint64(h.Commands)
		return ResultApplied
	case raftentry.KindStreamed:
		result := p.streams.advance(h)
		if result == ResultApplied {
			p.commands += uint64(h.Commands)
		}
		return result
	}
	switch {
	case h.Epoch < p.epoch || h.Epoch == 0: // no term is 0
		return resultStale
	case h.Kind == raftentry.KindOpenEpoch && h.Epoch == p.epoch:
		return resultDuplicate
	case h.Kind == raftentry.KindOpenEpoch:
		p.epoch = h.Epoch
		p.seq = 0
		return ResultApplied
	case h.Epoch > p.epoch: // its opening is missing
		return resultGap
	case h.Seq <= p.seq:
		return resultDuplicate
	case h.Seq > p.seq+1:
		return resultGap
	}
	p.seq++
	p.commands += uint64(h.Commands)
	return ResultApplied
}
