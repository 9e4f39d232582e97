package replicastate

// Goal: no call of Await is left waiting. Method: each of the events that must end it, in a synctest bubble.

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

func TestAwaitEnds(t *testing.T) {
	for name, event := range map[string]func(*State){
		"the condition holds":         func(s *State) { s.MachineLocked().Shared = true },
		"the replica becomes a proxy": (*State).SwitchRoleLocked,
		"the replica closes":          func(s *State) { s.BeginCloseLocked(engine.ErrClosed) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, ended := New(nil, machine.NewGroupMachine()), make(chan error, 1)
				go func() { // ends with the event
					ended <- s.Await(t.Context(), func(m *machine.Machine) bool { return m.Shared })
				}()
				synctest.Wait()
				require.Empty(t, ended)
				s.Lock()
				event(s)
				s.CheckConditionsLocked()
				s.Unlock()
				require.NoError(t, <-ended)
				require.Empty(t, s.conditions)
			})
		})
	}
}
