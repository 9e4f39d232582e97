package membership

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: votes spread over the zones and come to rest, a stop never shrinks a cluster, and a removal can be cancelled until it is final.
// Method: the simulation of plan_test.go, from chosen states.

// checkSpread fails unless the voters are spread over the zones as well as the members allow.
func (s *simCluster) checkSpread() {
	seen := s.statuses()
	for _, voter := range s.table.nodes(Member.stays) {
		for _, spare := range s.table.nodes(func(m Member) bool { return m.Role == Spare }) {
			if s.table.votersBeside(spare, seen) < s.table.votersBeside(voter, seen) {
				s.fail("node %d should have the vote of node %d", spare, voter)
			}
		}
	}
}

// zonedCluster returns a cluster at rest, with one voter for each letter of voters, in that zone.
func zonedCluster(t *testing.T, voters string) *simCluster {
	s := newSimCluster(t, len(voters), 0)
	for i, zone := range voters {
		s.machines[uint64(i+1)].zone = string(zone)
	}
	return s
}

// joinIn adds a spare that has just caught up.
func (s *simCluster) joinIn(zone string) uint64 {
	s.join()
	s.machines[s.lastNode].zone = zone
	for _, g := range s.groups {
		s.align(g)
	}
	s.machines[s.lastNode].CaughtUp = true
	return s.lastNode
}

func TestAVoteMovesOnceToAZoneThatIsSteady(t *testing.T) {
	s := zonedCluster(t, "abb")
	spare := s.joinIn("c")
	for range 10 { // a node that keeps failing gets no vote
		s.wait(testTimeouts.Steady - 1)
		s.plan()
		require.Same(t, s.table, s.proposed)
		s.machines[spare].UpFor = 0
	}
	before := s.table.Version
	s.settle()
	require.Subset(t, s.table.nodes(Member.stays), []uint64{1, spare})
	require.Equal(t, before+4, s.table.Version, "a promotion and a demotion take two versions each")
}

func TestNobodyIsDemotedWhoCannotBe(t *testing.T) {
	s := zonedCluster(t, "abb")
	s.machines[2].fixed = true
	s.machines[3].fixed = true
	s.joinIn("c")
	before := s.table
	s.settle()
	require.Same(t, before, s.table)
}

func TestTheNewestVotersAreDemoted(t *testing.T) {
	s := newSimCluster(t, 3, 0)
	s.commit(s.table.WithVoters(5))
	s.settle()
	s.commit(s.table.WithVoters(3))
	s.settle()
	require.Equal(t, []uint64{1, 2, 3}, s.table.nodes(Member.stays))
}

func TestNoRunningVoterIsDemotedBesideAnAbsentOne(t *testing.T) {
	s := newSimCluster(t, 5, 0)
	s.machines[1].Status = Status{}
	s.commit(s.table.WithVoters(3))
	s.plan()
	require.Same(t, s.table, s.proposed)
	s.wait(testTimeouts.Brief)
	s.plan()
	require.Equal(t, []uint64{1}, s.proposed.nodes(func(m Member) bool { return m.Demoting }))
}

// Five voters have a majority with the demoted one, and the other four have none.
func TestADemotionThatWouldCostTheMajorityLetsRemovalsGoFirst(t *testing.T) {
	s := newSimCluster(t, 5, 0)
	s.commit(s.table.WithVoters(3))
	s.commit(s.table.demote(s.table.Members[4]))
	s.lose(s.machines[1], true)
	s.lose(s.machines[2], true)
	s.settle()
}

func TestCancelRemoval(t *testing.T) {
	s := newSimCluster(t, 3, 0)
	s.joinIn("")
	s.remove(1)
	for {
		next, err := s.table.CancelRemoval(1)
		if m, _ := s.table.Member(1); m.Role == Removing {
			require.ErrorIs(t, err, ErrFinal)
			break
		}
		require.Empty(t, next.nodes(func(m Member) bool { return m.Leaving }), "after %+v", s.table)
		s.step()
	}
	s.settle()
	_, err := s.table.CancelRemoval(1)
	require.ErrorIs(t, err, ErrFinal)
	_, err = s.table.CancelRemoval(99)
	require.ErrorIs(t, err, ErrUnknown)
}

// stop does one step of what a node does that has been told to stop. It reports whether the process has ended.
func (s *simCluster) stop(node uint64, asked map[uint64]bool) (ended bool) {
	m, member := s.table.Member(node)
	switch {
	case !member:
		return true
	case !s.works(s.groups[0]), asked[node] && !m.Leaving:
	case m.Role == Removing:
		return false
	default:
		request := s.table.RemoveTentatively
		if asked[node] {
			request = s.table.ConfirmRemoval
		}
		asked[node] = true
		if next, err := request(node, s.statuses(), 0); err == nil {
			s.commit(next)
			return false
		}
	}
	s.machines[node].Status = Status{}
	return true
}

func TestStoppingAllNodesLeavesEnough(t *testing.T) {
	for _, c := range []struct{ voters, spares, replicas int }{{1, 0, 0}, {3, 0, 0}, {3, 1, 0}, {3, 3, 3}, {3, 3, 5}, {5, 2, 3}} {
		left := map[int]bool{}
		for seed := range uint64(*seeds) {
			s := newSimCluster(t, c.voters, seed)
			for range c.spares {
				s.joinIn("")
			}
			s.table.Replicas = c.replicas
			running, asked := s.table.nodes(func(Member) bool { return true }), map[uint64]bool{}
			for steps := 0; len(running) > 0; steps++ {
				require.Less(t, steps, 2000, "%v seed %d: the nodes %v do not stop", c, seed, running)
				node := running[s.rnd.IntN(min(len(running), 1+int(seed%8)))] // so many nodes are being stopped at once
				if s.stop(node, asked) {
					running = slices.DeleteFunc(running, func(n uint64) bool { return n == node })
				}
				for range s.rnd.IntN(3) {
					s.align(pick(s.rnd, s.groups))
					s.plan()
					s.commit(s.proposed)
				}
				if m, member := s.table.Member(node); member && s.machines[node].Up {
					s.advance(m)
				}
			}
			staying := len(s.table.nodes(func(m Member) bool { return !m.Leaving || m.Tentative }))
			s.settle()
			require.Len(t, s.table.Members, staying, fmt.Sprint(c, " seed ", seed))
			require.GreaterOrEqual(t, staying, max(c.voters, c.replicas), fmt.Sprint(c, " seed ", seed))
			left[staying] = true
		}
		require.True(t, left[max(c.voters, c.replicas)], "%v: the surplus never leaves", c)
	}
}
