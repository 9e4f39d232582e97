package consumer

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
)

// errRevived ends the consumers of a Raft group that is revived. It matches backend.ErrSessionLost, since it has the same effects.
var errRevived error = revivedError{}

type revivedError struct{}

func (revivedError) Error() string {
	return "bourse: the queue had lost its majority and is revived, so its messages went back; subscribe again"
}

func (revivedError) Unwrap() error { return backend.ErrSessionLost }

// Supersede ends all consumers, because their Raft group is being revived and may not know their deliveries. Their owners attach again, as
// after the loss of a session.
//
// The first command of the revived log removes the consumers that the machine has. But the session goes on, so nothing would remove one
// whose attach command is proposed at this moment, and reaches the revived log. Each consumer therefore leaves after its last command.
func (s *Set) Supersede() {
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.ClosingLocked() {
		return
	}
	for _, c := range s.byID {
		s.endLocked(c, errRevived)
		if c.inSet.attach != attachDone {
			c.inSet.attach = attachSuperseded
		}
		go c.leaveRevived() // ends when the commands of c are proposed
	}
}

// leaveRevived proposes that a consumer which Supersede has ended leaves its queue.
func (c *Consumer) leaveRevived() {
	c.prefetches.close()
	// An error means that the log is closed.
	_ = c.log.PostAs(commandlog.LazilyEvenIfFull, machine.Leave{Queue: c.queue.ID, Consumer: c.id}.AppendTo)
}
