package pool

import (
	"runtime/debug"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// A queue with a history knows when it has delivered a job, and when that was settled. This file adds what only the worker knows.

// attemptNotes is nil for most jobs, whose acks therefore stay as small as they are without a history.
type attemptNotes struct {
	began model.Instant // when the handler has started; 0: about when the job was delivered
	stack string
}

// notableWait is the time in a prefetch buffer that would falsify the duration of an attempt.
const notableWait = 100 * time.Millisecond

// noteStart is called before the handler of a job in a queue with a history.
func (h *handlerContext) noteStart() {
	u, now := h.unacked, h.clock.Now()
	if u.Consumer.AckDeadline()-time.Duration(u.Deadline()-now) >= notableWait {
		h.attempt.Store(&attemptNotes{began: now})
	}
}

// NotePanic keeps the stack for the attempt, and returns it. It must be called by the deferred function that has recovered the panic.
func (u *Unacked) NotePanic() string {
	stack := string(debug.Stack())
	notes := attemptNotes{stack: stack[strings.LastIndex(stack, "\npanic(")+1:]} // without the frames of the recovery
	if had := u.notes(); had != nil {
		notes.began = had.began
	}
	if u.ctx != nil {
		u.ctx.attempt.Store(&notes)
	}
	return stack
}

func (u *Unacked) notes() *attemptNotes {
	if u.ctx == nil {
		return nil
	}
	return u.ctx.attempt.Load()
}

// describeAttempt completes a settlement whose note has not been cut yet.
func (u *Unacked) describeAttempt(s *backend.Settlement) {
	var notes attemptNotes
	if had := u.notes(); had != nil {
		notes = *had
	} else if len(s.Note) <= model.MaxNoteBytes {
		return
	}
	if queue := u.Consumer.Settings(); !queue.KeepsHistory() {
		return
	}
	if notes.began != 0 {
		s.Ran = max(time.Duration(u.ctx.clock.Now()-notes.began), 1)
	}
	if failure := model.JoinFailure(s.Note, notes.stack); !s.Succeeds() && s.Failure == "" && failure != model.ClipError(s.Note) {
		s.Failure = failure
	}
}
