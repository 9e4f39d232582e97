package client

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// share is the part of the budget of calls that a call may use. Some calls block at the server until consumers have made progress, so they
// must never use up what consumers need. A server knows only the whole budget, which is why this works with every release.
//
//	all calls                256 calls, 32 MiB
//	  other than consuming   192 calls, 24 MiB
//	    submitting           128 calls,  6 MiB
//	    draining              32 calls
//
// As in protocol.Budget, a call of any size is admitted while less is unanswered. The submitters' bytes leave room for one more step of
// backend.MaxStepBodyBytes.
type share byte

const (
	// The zero value is for ordinary calls. They never wait for consumers, and some free memory, such as Purge. They can wait for a Raft
	// group without a quorum, which must not stop the consumers of other groups.
	_ share = iota
	// consuming calls start or end a consumer, or concern one of its deliveries.
	consuming
	// submitting calls add steps to a flow from outside, and block at the memory limit.
	submitting
	// draining calls wait for acks. Only a server without protocol.WatchDrain gets them.
	draining
)

const (
	maxOtherCalls      = protocol.MaxCalls * 3 / 4
	maxOtherBytes      = protocol.MaxRequestBytes * 3 / 4
	maxSubmittingCalls = protocol.MaxCalls / 2
	maxSubmittingBytes = 6 << 20
	maxDrainingCalls   = protocol.MaxCalls / 8
)

// callShares counts the unanswered calls of each share.
type callShares struct {
	// slots has a semaphore for each share that blocks; it is fixed. Thousands of callers may wait there, and unlike at Client.room an
	// answer wakes only the first of them.
	slots [draining + 1]chan struct{}

	other, submitted protocol.Budget // guarded by Client.mu
}

func newCallShares() callShares {
	var s callShares
	s.slots[submitting] = make(chan struct{}, maxSubmittingCalls)
	s.slots[draining] = make(chan struct{}, maxDrainingCalls)
	return s
}

// takeSlot waits until the share of r has a slot for it, if that share has slots. After nil, freeSlot must follow.
func (c *Client) takeSlot(ctx context.Context, r *request) error {
	slots := c.shares.slots[r.share]
	if slots == nil {
		return nil
	}
	select {
	case slots <- struct{}{}:
		return nil
	case <-c.closing:
		return engine.ErrClosed
	case <-ctx.Done():
		return c.explain(ctx.Err())
	}
}

func (s *callShares) freeSlot(r *request) {
	if slots := s.slots[r.share]; slots != nil {
		<-slots
	}
}

func (s *callShares) admitsLocked(r *request) bool {
	if r.share == consuming {
		return true
	}
	if r.share == submitting && s.submitted.Bytes >= maxSubmittingBytes {
		return false
	}
	return s.other.Count < maxOtherCalls && s.other.Bytes < maxOtherBytes
}

// countLocked applies protocol.Budget.Add or Remove to the budgets that the call r is part of.
func (s *callShares) countLocked(r *request, change func(*protocol.Budget, int)) {
	if r.share != consuming {
		change(&s.other, r.bytes)
	}
	if r.share == submitting {
		change(&s.submitted, r.bytes)
	}
}

// bind makes r a call that only s can answer.
func (r *request) bind(s *session) {
	r.bound = s
	r.share = consuming
}
