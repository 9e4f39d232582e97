package client

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// share is the class of a call, which decides how much of the session's budget for calls it may use. Some calls block at the server until
// consumers have made progress, so they must never use up the part that consumers need. Only the client enforces the shares, and the server
// checks just the total.
//
//	all calls                256 calls, 32 MiB
//	  other than consuming   192 calls, 24 MiB
//	    submitting           128 calls,  6 MiB
//
// As in protocol.Budget, a call of any size is admitted while the unanswered bytes are below the limit. The limit for submitting calls
// leaves room for one more step of backend.MaxStepBodyBytes.
type share byte

const (
	// The zero value is for ordinary calls. They never wait for consumers, and some free memory, such as Purge. They can wait for a Raft
	// group without a quorum, which must not stop the consumers of other groups.
	_ share = iota
	// consuming calls start or end a consumer, or concern one of its deliveries.
	consuming
	// submitting calls add steps to a flow from outside, and block at the memory limit.
	submitting
)

const (
	maxOtherCalls      = protocol.MaxCalls * 3 / 4
	maxOtherBytes      = protocol.MaxRequestBytes * 3 / 4
	maxSubmittingCalls = protocol.MaxCalls / 2
	maxSubmittingBytes = 6 << 20
)

// callShares counts the unanswered calls of each share.
type callShares struct {
	// slots is the semaphore of the submitting calls, and does not change. Thousands of callers may be waiting, and an answer wakes only
	// the first of them, whereas Client.room would wake them all.
	slots chan struct{}

	other, submitted protocol.Budget // guarded by Client.mu
}

func newCallShares() callShares { return callShares{slots: make(chan struct{}, maxSubmittingCalls)} }

// takeSlot waits for a slot if r is a submitting call. If it returns nil, the caller must call freeSlot later.
func (c *Client) takeSlot(ctx context.Context, r *request) error {
	if r.share != submitting {
		return nil
	}
	select {
	case c.shares.slots <- struct{}{}:
		return nil
	case <-c.closing:
		return engine.ErrClosed
	case <-ctx.Done():
		return c.Explain(ctx.Err())
	}
}

func (s *callShares) freeSlot(r *request) {
	if r.share == submitting {
		<-s.slots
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

// bind ties r to the session s: it is not resent in another session, and counts as a consumer's call.
func (r *request) bind(s *session) {
	r.bound = s
	r.share = consuming
}
