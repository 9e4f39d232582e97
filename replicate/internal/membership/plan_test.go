package membership

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Goal: members change one at a time, nobody is promoted too early, no step costs a majority, and every change ends. Method: a Raft group
// is reduced to its membership, which changes only while a majority runs. Failures and requests come between any two steps.

var testTimeouts = Timeouts{Absent: time.Minute, Brief: 10 * time.Second, Steady: 30 * time.Second}

// machine is a node in the planning simulation.
type machine struct {
	Status
	replica uint64 // 0 if its data is lost
	dead    bool   // for good
	fixed   bool   // it cannot be demoted
	zone    string
}

// has reports whether the machine has the data of a replica. A demotion gives that data a later id.
func (m *machine) has(replica uint64) bool { return m.replica != 0 && replica>>32 >= m.replica>>32 }

type simCluster struct {
	t        *testing.T
	seed     uint64
	rnd      *rand.Rand
	table    *Table
	proposed *Table  // by the leader; a request may come first
	groups   []Group // the first is the metadata group
	machines map[uint64]*machine
	lastNode uint64
}

func newSimCluster(t *testing.T, size int, seed uint64) *simCluster {
	rnd := rand.New(rand.NewPCG(seed, uint64(size)))
	s := &simCluster{t: t, seed: seed, rnd: rnd, machines: map[uint64]*machine{}, lastNode: uint64(size)}
	names := map[uint64]string{}
	for node := uint64(1); node <= s.lastNode; node++ {
		names[node] = NameOf(node)
		s.machines[node] = &machine{Status: Status{Up: true, CaughtUp: true}, replica: node, zone: s.drawZone()}
	}
	s.table = First(1, names, nil, size)
	s.addGroup()
	s.addGroup()
	return s
}

// drawZone returns no zone for an even seed.
func (s *simCluster) drawZone() string {
	if s.seed%2 == 0 {
		return ""
	}
	return pick(s.rnd, []string{"a", "b", "c", ""})
}

func (s *simCluster) fail(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("seed %d: %s\ntable: %+v\ngroups: %+v\nstatuses: %+v", s.seed, fmt.Sprintf(format, args...), s.table, s.groups, s.statuses())
}

func (s *simCluster) statuses() Statuses {
	seen := make(Statuses, len(s.table.Members))
	for _, m := range s.table.Members {
		machine := s.machines[m.Node]
		status := machine.Status
		status.Zone = machine.zone
		status.Demotable = !machine.fixed
		seen[m.Node] = status
	}
	return seen
}

// majority reports whether more than half of some voters have their data on a machine that counts.
func (s *simCluster) majority(voters map[uint64]string, counts func(*machine) bool) bool {
	n := 0
	for replica := range voters {
		if m := s.machines[uint64(uint32(replica))]; m != nil && m.has(replica) && counts(m) {
			n++
		}
	}
	return 2*n > len(voters)
}

func (s *simCluster) works(g Group) bool {
	return s.majority(g.Voters, func(m *machine) bool { return m.Up })
}

// addGroup leaves out a group whose founders have lost their majority for good, since no change of members can help that group.
func (s *simCluster) addGroup() {
	if founders := s.table.Founders(); len(s.groups) < 5 && s.majority(founders, func(*machine) bool { return true }) {
		s.groups = append(s.groups, Group{Voters: founders, Spares: map[uint64]string{}, Removed: map[uint64]struct{}{}})
	}
}

// commit is the compare-and-swap in the metadata group. next is nil for a refused request.
func (s *simCluster) commit(next *Table) bool {
	if next == nil || next.Version != s.table.Version+1 || !s.works(s.groups[0]) {
		return false
	}
	s.table = next
	busy := next.nodes(func(m Member) bool { return m.Role == Promoting || (m.Role == Removing || m.Demoting) && !m.Paused })
	if len(busy) > 1 || !next.Valid() {
		s.fail("the table is invalid, or more than one of the nodes %v changes", busy)
	}
	maps.DeleteFunc(s.machines, func(node uint64, _ *machine) bool { _, member := next.Member(node); return !member })
	return true
}

func (s *simCluster) join() {
	s.lastNode++
	if next, _ := s.table.Admit(s.lastNode, addressOf(s.lastNode)); s.commit(next) {
		m, _ := next.Member(s.lastNode)
		s.machines[m.Node] = &machine{Status: Status{Up: true}, replica: m.Replica(), zone: s.drawZone()}
	}
}

func (s *simCluster) remove(node uint64) {
	next, _ := s.table.Remove(node, s.statuses())
	s.commit(next)
}

// lose destroys the data of a machine, if every group has a majority without it.
func (s *simCluster) lose(lost *machine, dead bool) {
	if !slices.ContainsFunc(s.groups, func(g Group) bool { return !s.majority(g.Voters, func(m *machine) bool { return m != lost }) }) {
		*lost = machine{dead: dead || lost.dead, zone: lost.zone}
	}
}

// advance lets a node do what it does next by itself.
func (s *simCluster) advance(member Member) {
	switch m := s.machines[member.Node]; {
	case m.dead:
	case m.replica == 0:
		if next, _ := s.table.Renew(member.Node, s.rnd.Uint64()); s.commit(next) {
			member, _ = next.Member(member.Node)
			m.replica = member.Replica()
		}
	case !m.Up:
		m.Status = Status{Up: true}
	default:
		m.Version = s.table.Version
		m.Drained = member.Role == Removing
		id := member.Replica()
		m.CaughtUp = !slices.ContainsFunc(s.groups, func(g Group) bool { return g.Voters[id]+g.Spares[id] == "" })
	}
}

func (s *simCluster) wait(d time.Duration) {
	for _, m := range s.machines {
		if !m.Up {
			m.DownFor += d
		} else if m.CaughtUp {
			m.UpFor += d
		}
	}
}

// align takes one step in a group.
func (s *simCluster) align(g Group) {
	if !s.works(g) {
		return
	}
	step, _ := s.table.Step(g, s.statuses())
	member, _ := s.table.Member(step.Node)
	m := s.machines[step.Node]
	switch step.Action {
	case None:
		return
	case Add:
		if _, removed := g.Removed[step.Replica]; removed || g.Voters[step.Replica]+g.Spares[step.Replica] != "" {
			s.fail("%+v uses a replica id again", step)
		}
		if slices.ContainsFunc(slices.AppendSeq(slices.Collect(maps.Keys(g.Voters)), maps.Keys(g.Spares)), member.Owns) {
			s.fail("%+v gives a node two replicas", step)
		}
		g.Spares[step.Replica] = step.Name
	case Promote:
		if !m.Up || !m.has(step.Replica) || member.Role == Spare || g.Spares[step.Replica] == "" {
			s.fail("%+v promotes a replica that is down or not chosen", step)
		}
		g.Voters[step.Replica] = step.Name
		delete(g.Spares, step.Replica)
	case Drop, Remove:
		demoted := step.Replica != member.Replica() && m != nil && m.Version >= member.Demoted
		if m != nil && m.Up && m.has(step.Replica) && !m.Drained && !demoted {
			s.fail("%+v removes a replica that is in use", step)
		}
		g.Removed[step.Replica] = struct{}{}
		delete(g.Voters, step.Replica)
		delete(g.Spares, step.Replica)
	}
	if !s.works(g) {
		s.fail("%+v costs the majority of %+v", step, g)
	}
}

// plan has the leader propose the next table.
func (s *simCluster) plan() {
	seen, unsettled := s.statuses(), map[uint64]bool{}
	for _, g := range s.groups {
		_, nodes := s.table.Step(g, seen)
		if !s.works(g) { // its membership cannot be read
			nodes = slices.Collect(maps.Keys(seen))
		}
		for _, node := range nodes {
			unsettled[node] = true
		}
	}
	s.proposed = s.table.Next(seen, unsettled, testTimeouts)
	for _, m := range s.proposed.Members {
		if was, _ := s.table.Member(m.Node); was.Role != Spare || m.Role == Spare || m.Role == Removing {
			continue
		}
		staying := s.table.nodes(Member.stays)
		spreads := len(staying) == s.table.Voters && seen[m.Node].UpFor >= testTimeouts.Steady
		if !seen[m.Node].Up || !seen[m.Node].CaughtUp || len(staying) >= s.table.Voters && !spreads {
			s.fail("node %d is promoted, though it is down, behind or not needed", m.Node)
		}
	}
}

func (s *simCluster) randomStep() {
	member := pick(s.rnd, s.table.Members)
	switch m, n := s.machines[member.Node], s.rnd.IntN(100); {
	case n < 4:
		m.Status = Status{DownFor: m.DownFor}
	case n < 5:
		s.lose(m, s.rnd.IntN(2) == 0)
	case n < 7:
		s.join()
	case n < 9:
		s.remove(member.Node)
	case n < 10:
		s.commit(s.table.WithVoters(1 + 2*s.rnd.IntN(4)))
	case n < 11:
		s.addGroup()
	case n < 12:
		next, _ := s.table.CancelRemoval(member.Node)
		s.commit(next)
	case n < 13:
		s.stop(member.Node, map[uint64]bool{member.Node: member.Tentative})
	case n < 17:
		s.wait(time.Duration(s.rnd.IntN(40)) * time.Second)
	case n < 45:
		s.advance(member)
	case n < 75:
		s.align(pick(s.rnd, s.groups))
	case n < 87:
		s.plan()
	default:
		s.commit(s.proposed)
	}
}

// settled reports whether only running members are left, with the wanted voters, and every group has exactly their replicas.
func (s *simCluster) settled() bool {
	spares, voters := map[uint64]string{}, s.table.Founders()
	for _, m := range s.table.Members {
		if machine := s.machines[m.Node]; m.Leaving || m.Demoting || !machine.Up || machine.UpFor < testTimeouts.Steady {
			return false
		}
		if m.Role != Voter {
			spares[m.Replica()] = m.Name
		}
	}
	differs := func(g Group) bool { return !maps.Equal(g.Voters, voters) || !maps.Equal(g.Spares, spares) }
	return len(voters) == s.table.Voters && !slices.ContainsFunc(s.groups, differs)
}

// settle runs without failures. An operator starts nodes while there are too few.
func (s *simCluster) settle() {
	for range 300 {
		if !s.step() && s.settled() {
			return
		}
	}
	s.fail("the cluster does not settle")
}

// step is one round of settle, and reports whether the coordinator has changed the table.
func (s *simCluster) step() bool {
	for _, m := range s.table.Members {
		s.advance(m)
		if m.Tentative { // its process has not asked for that, or has given up
			next, _ := s.table.CancelRemoval(m.Node)
			s.commit(next)
		}
	}
	if len(s.table.nodes(func(m Member) bool { return (!m.Leaving || m.Tentative) && !s.machines[m.Node].dead })) < s.table.Voters {
		s.join()
	}
	for _, g := range s.groups {
		s.align(g)
	}
	s.wait(testTimeouts.Brief)
	s.plan()
	return s.commit(s.proposed)
}

func (s *simCluster) run() {
	for range 400 {
		s.randomStep()
	}
	s.settle()
	s.checkSpread()
}

func TestChangesAreSafeAndEnd(t *testing.T) {
	for _, size := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(size, " founders"), func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(*seeds) {
				newSimCluster(t, size, seed).run()
			}
		})
	}
}

// Few seeds reach this state.
func TestNodeThatDiesDuringItsPromotionIsRemoved(t *testing.T) {
	s := newSimCluster(t, 3, 0)
	s.join()
	m, _ := s.table.Member(s.lastNode)
	m.Role = Promoting
	s.table = s.table.WithVoters(5).with(m)
	s.lose(s.machines[m.Node], true)
	s.settle()
}

// Node 2 still votes in the groups, so node 1 cannot be removed from them until node 2 is.
func TestPausedRemovalOfADeadNodeGoesFirst(t *testing.T) {
	s := newSimCluster(t, 3, 0)
	one, two := s.table.Members[0], s.table.Members[1]
	one.Role = Removing
	one.Leaving = true
	two.Role = Removing
	two.Leaving = true
	two.Paused = true
	s.table = s.table.with(one).with(two)
	s.lose(s.machines[two.Node], true)
	s.settle()
}

// replaceAllVoters lets three spares join three voters, which then all begin to leave.
func replaceAllVoters(t *testing.T, demotable, tentative bool) *simCluster {
	s := newSimCluster(t, 3, 0)
	for range 3 {
		s.join()
	}
	s.settle()
	for node := uint64(1); node <= 3; node++ {
		s.machines[node].fixed = !demotable
		next, err := s.table.Remove(node, s.statuses())
		if tentative {
			next, err = s.table.RemoveTentatively(node, s.statuses(), 0)
		}
		if err != nil || !s.commit(next) {
			s.fail("node %d cannot leave: %v", node, err)
		}
	}
	return s
}

// swap runs the coordinator until it rests, and fails if more than one vote is ever surplus. drains says whether brokers shut down.
func (s *simCluster) swap(drains bool) {
	for range 100 {
		for _, m := range s.table.Members {
			s.advance(m)
			s.machines[m.Node].Drained = s.machines[m.Node].Drained && drains
		}
		for _, g := range s.groups {
			s.align(g)
			if len(g.Voters) > s.table.Voters+1 {
				s.fail("a group has %d voters", len(g.Voters))
			}
		}
		s.plan()
		s.commit(s.proposed)
	}
}

// The old nodes are killed at the end of their grace period, while their handlers still run or their replicas still move.
func TestLeavingVotersDoNotTakeTheMajority(t *testing.T) {
	for _, tentative := range []bool{false, true} {
		for _, holds := range []int{0, 5} {
			s := replaceAllVoters(t, true, tentative)
			for node := uint64(1); node <= 3; node++ {
				s.machines[node].Holds = holds
			}
			s.swap(false)
			for node := uint64(1); node <= 3; node++ {
				*s.machines[node] = machine{dead: true}
			}
			if slices.ContainsFunc(s.groups, func(g Group) bool { return !s.works(g) }) {
				s.fail("the majority is lost; tentative: %v, replicas to move: %d", tentative, holds)
			}
			s.settle()
		}
	}
}

func TestVotersThatCannotBeDemotedAreSwappedOneAtATime(t *testing.T) {
	s := replaceAllVoters(t, false, false)
	s.swap(true)
	if len(s.table.Members) != 3 || !s.settled() {
		s.fail("the old nodes have not left")
	}
}
