package consumer

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// errCutOff ends the consumers of a Raft group that this node cannot reach. It matches backend.ErrSessionLost, since it has the same
// effects.
var errCutOff error = cutOffError{}

type cutOffError struct{}

func (cutOffError) Error() string {
	return "bourse: this node could not reach the leader of the queue for too long, so its messages went back; subscribe again"
}

func (cutOffError) Unwrap() error { return backend.ErrSessionLost }

// CutOff ends the given consumers, so that their Raft group can remove them without this node. Their owners attach again, as after the
// loss of a session.
//
// Each also leaves by a command of its own, because a change of its prefetch may still wait for the group, and would bring it back.
func (s *Set) CutOff(ids []model.ConsumerID) {
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.ClosingLocked() {
		return
	}
	for _, id := range ids {
		if c := s.byID[id]; c != nil {
			s.expelLocked(c, errCutOff)
			go c.leaveExpelled() // ends when the commands of c are proposed
		}
	}
}
