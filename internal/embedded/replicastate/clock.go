package replicastate

import (
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// The machine's time never goes back, so it can differ from the broker's clock: machine time = broker time + Clock.Ahead.

// NowLocked returns the time that the machine would have if it applied a command now.
func (s *State) NowLocked() model.Instant { return max(s.machine.Now, s.env.Now()+s.machine.Ahead) }

// Ahead returns the machine's Clock.Ahead as of the last batch of commands. It takes no lock.
func (s *State) Ahead() model.Instant { return model.Instant(s.ahead.Load()) }

// Offset returns the machine's Clock.Offset as of the last batch of commands. It takes no lock.
func (s *State) Offset() model.Instant { return model.Instant(s.offset.Load()) }

// BrokerTime converts a time of the machine to the broker's clock. It takes no lock.
func (s *State) BrokerTime(at model.Instant) model.Instant { return at - s.Ahead() }

// CopyClockLocked updates Ahead and Offset from the machine. It does nothing at a proxy, whose machine is empty or still catching up.
func (s *State) CopyClockLocked() {
	if c := s.machine.Clock; (c.Ahead != s.Ahead() || c.Offset != s.Offset()) && !s.IsProxy() {
		s.SetClockLocked(c)
	}
}

// SetClockLocked sets Ahead and Offset. A proxy calls it with the clock of its host.
func (s *State) SetClockLocked(c machine.Clock) {
	s.ahead.Store(int64(c.Ahead))
	s.offset.Store(int64(c.Offset))
}
