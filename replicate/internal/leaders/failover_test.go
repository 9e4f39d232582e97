package leaders

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/storage"
)

// Goal: when the process of a leader is gone, exactly one survivor campaigns at once, and one that can win; while the process lives, none
// does. Method: nodes without a Raft group or a network, whose hellos and clock the test moves.

// survivor is a node that follows node 1 in all groups, in term 5.
type survivor struct {
	*Failover
	store               *raftlog.Store
	leader              func(groupID uint64) (leader, term uint64, known bool, err error)
	leaderID, term      uint64
	lastTerm, lastIndex uint64
	disk                peers.SpaceReport
	leaving             bool
	campaigned          []uint64 // groups, since the last call of survivors.run
}

func (s *survivor) Running() bool            { return true }
func (s *survivor) LogStore() *raftlog.Store { return s.store }

func (s *survivor) LeaderOf(groupID uint64) (leader, term uint64, known bool, err error) {
	return s.leader(groupID)
}

// survivorGroup is a replica of a survivor. It has applied nothing.
type survivorGroup struct {
	of      *survivor
	groupID uint64
}

func (g survivorGroup) ID() uint64                      { return g.groupID }
func (g survivorGroup) LastEntry() (term, index uint64) { return g.of.lastTerm, g.of.lastIndex }
func (g survivorGroup) AppliedIndex() uint64            { return 0 }
func (g survivorGroup) Lag() uint64                     { return g.of.lastIndex }
func (g survivorGroup) IsRestoring() bool               { return false }

func (g survivorGroup) LedBy() (leader, term uint64) {
	leader, term, known, _ := g.of.leader(g.groupID)
	if !known {
		return 0, 0
	}
	return leader, term
}

// save stores a Raft state for group 1.
func (s *survivor) save(state pb.State) {
	testkit.Must(s.store.SaveRaftState([]pb.Update{{ShardID: 1, ReplicaID: s.env.NodeID, State: state}}, 1))
}

type survivors struct {
	*testing.T
	all map[uint64]*survivor // by NodeID, from 2
	now time.Time
}

const survivorRTT = 50 * time.Millisecond

func newSurvivors(t *testing.T, size, groupIDs uint64) *survivors {
	c, members := &survivors{T: t, all: map[uint64]*survivor{}, now: time.Unix(1, 0)}, map[uint64]string{}
	for id := uint64(1); id <= size; id++ {
		members[id] = fmt.Sprint("node:", id)
	}
	for id := uint64(2); id <= size; id++ {
		s := &survivor{leaderID: 1, term: 5, lastTerm: 5, lastIndex: 10}
		s.leader = func(uint64) (uint64, uint64, bool, error) { return s.leaderID, s.term, s.leaderID != 0, nil }
		var groups []FailoverGroup
		for groupID := uint64(1); groupID <= groupIDs; groupID++ {
			groups = append(groups, survivorGroup{s, groupID})
		}
		table := new(peers.Table)
		s.Failover = NewFailover(FailoverEnv{
			NodeID: id, Timing: timing.Timeouts{RTT: survivorRTT}, Logger: slog.New(slog.DiscardHandler),
			Cluster: clustermap.New(id, members[id], members, table), Peers: table, Host: s,
			Groups:   func() []FailoverGroup { return groups },
			Group:    func(groupID uint64) FailoverGroup { return groups[groupID-1] },
			Space:    func() peers.SpaceReport { return s.disk },
			Leaving:  func() bool { return s.leaving },
			Inject:   func(all []pb.Message) { s.campaigned = append(s.campaigned, all[0].ShardID) },
			Announce: func() {},
		})
		var err error
		s.store, err = raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 4096}})
		testkit.Must(err)
		t.Cleanup(func() { _ = s.store.Close() })
		c.all[id] = s
	}
	c.see(peers.View{Contact: peers.Up, Hello: &peers.Hello{Start: 1}})
	c.expect(0, "")
	return c
}

// see sets what the nodes know of node 1; none: all nodes.
func (c *survivors) see(leader peers.View, nodes ...uint64) {
	for id, s := range c.all {
		if len(nodes) == 0 || slices.Contains(nodes, id) {
			s.env.Peers.Update(1, func(v *peers.View) { *v = leader })
		}
	}
}

// run lets time pass and the nodes exchange their reports. It returns the groups that each node has campaigned for.
func (c *survivors) run(d time.Duration) map[uint64][]uint64 {
	c.now = c.now.Add(d)
	for range 3 {
		for id, s := range c.all {
			s.failOver(c.now)
			for _, to := range c.all {
				to.env.Peers.Update(id, func(v *peers.View) {
					v.Hello = &peers.Hello{Start: id, Loss: s.LossReport()}
					v.Contact = peers.Up
				})
			}
		}
	}
	campaigned := map[uint64][]uint64{}
	for id, s := range c.all {
		if len(s.campaigned) > 0 {
			campaigned[id] = slices.Compact(slices.Sorted(slices.Values(s.campaigned)))
			s.campaigned = nil
		}
	}
	return campaigned
}

func (c *survivors) expect(after time.Duration, want string) {
	c.Helper()
	if got := fmt.Sprint(c.run(after)); got != "map["+want+"]" {
		c.Fatalf("campaigns by node: %s, want map[%s]", got, want)
	}
}

var (
	leaderGone      = peers.View{Contact: peers.Gone, Hello: &peers.Hello{Start: 1}}
	leaderRestarted = peers.View{Contact: peers.Up, Hello: &peers.Hello{Start: 7}}
)

func TestLiveLeaderIsNotDeposed(t *testing.T) {
	for name, disturb := range map[string]func(*survivors){
		"paused or cut off":   func(c *survivors) { c.see(peers.View{Contact: peers.Silent, Hello: &peers.Hello{Start: 1}}) },
		"a wrong certificate": func(c *survivors) { c.see(peers.View{Contact: peers.Refused, Hello: &peers.Hello{Start: 1}}) },
		"a clone": func(c *survivors) {
			c.see(peers.View{Contact: peers.Up, Hello: &peers.Hello{Start: 7}, Refusal: &peers.Refusal{}})
		},
		"refused at one node": func(c *survivors) { c.see(leaderGone, 2) },
		"refused at two nodes of five, and silent at the others": func(c *survivors) {
			c.see(peers.View{Contact: peers.Silent})
			c.see(leaderGone, 2, 3)
		},
		"refused at one node after the other": func(c *survivors) {
			for id := range c.all {
				c.see(leaderGone, id)
				c.expect(survivorRTT, "")
				c.see(peers.View{Contact: peers.Up, Hello: &peers.Hello{Start: 1}})
				c.expect(survivorRTT, "")
			}
		},
		"lost in different terms": func(c *survivors) {
			for id, s := range c.all {
				s.term = id
			}
			c.see(leaderGone)
		},
		"elected again after its restart": func(c *survivors) {
			c.see(leaderRestarted)
			c.run(0)
			for _, s := range c.all {
				s.term++
			}
		},
	} {
		for _, size := range []uint64{3, 5} {
			if size == 3 && name == "refused at two nodes of five, and silent at the others" {
				continue
			}
			t.Run(fmt.Sprint(name, "/", size), func(t *testing.T) {
				c := newSurvivors(t, size, 4)
				disturb(c)
				for range 3 {
					c.expect(time.Second, "")
				}
			})
		}
	}
}

func TestSurvivorsShareTheGroups(t *testing.T) {
	for _, leader := range []peers.View{leaderGone, leaderRestarted} {
		for size, want := range map[uint64]string{3: "2:[2 4] 3:[1 3]", 5: "2:[4] 3:[1] 4:[2] 5:[3]"} {
			c := newSurvivors(t, size, 4)
			c.see(leader)
			c.expect(0, want)
		}
	}
}

func TestManyGroupsAreReportedInTurn(t *testing.T) {
	const maxGroups = 1024 // replicate.MaxGroups
	c := newSurvivors(t, 3, maxGroups+1)
	c.see(leaderGone)
	elected := map[uint64]uint64{}
	for _, s := range c.all {
		s.leader = func(groupID uint64) (uint64, uint64, bool, error) {
			if node := elected[groupID]; node != 0 {
				return node, 6, true, nil
			}
			return 1, 5, true, nil
		}
	}
	for range maxGroups/peers.MaxReportedGroups + 1 {
		for node, groupIDs := range c.run(0) {
			for _, groupID := range groupIDs {
				if elected[groupID] != 0 {
					t.Fatalf("group %d has a second candidate", groupID)
				}
				elected[groupID] = node
			}
		}
		largest := peers.LostGroup{Group: maxGroups, Term: 1 << 63, LastTerm: 1 << 63, LastIndex: 1 << 63, Passes: true}
		h := peers.Hello{Loss: c.all[2].LossReport()}
		h.Loss.Groups = slices.Repeat([]peers.LostGroup{largest}, len(h.Loss.Groups))
		if size := len(h.Encode()); size > peers.MaxHelloBytes/2 {
			t.Fatalf("a report can take %d bytes of a hello", size)
		}
	}
	if len(elected) != maxGroups+1 {
		t.Errorf("%d groups have a leader", len(elected))
	}
}

func TestBestSurvivorCampaigns(t *testing.T) {
	for name, prepare := range map[string]func(first, second *survivor){
		"a longer log": func(_, second *survivor) { second.lastIndex++ },
		"a later term": func(first, _ *survivor) {
			first.lastTerm = 4
			first.lastIndex = 20
		},
		"no backlog":  func(first, _ *survivor) { first.lastIndex += group.MaxLag },
		"disk space":  func(first, _ *survivor) { first.disk.Full = true },
		"not leaving": func(first, _ *survivor) { first.leaving = true },
	} {
		t.Run(name, func(t *testing.T) {
			c := newSurvivors(t, 3, 1)
			prepare(c.all[3], c.all[2])
			c.see(leaderGone)
			c.expect(0, "2:[1]")
		})
	}
}

func TestMajorityWaitsForTheLastReport(t *testing.T) {
	c := newSurvivors(t, 5, 1)
	c.see(leaderGone, 2, 4, 5)
	c.expect(0, "")
	c.expect(survivorRTT, "4:[1]")
}

func TestDroppedCampaignIsRepeated(t *testing.T) {
	c := newSurvivors(t, 3, 1)
	c.see(leaderGone)
	c.expect(0, "3:[1]")
	c.expect(10*survivorRTT, "3:[1]") // slow, but nothing shows that it cannot campaign

	c = newSurvivors(t, 3, 1)
	c.all[3].save(pb.State{Term: 5, Commit: 10})
	c.see(leaderGone)
	c.expect(0, "3:[1]")
	c.expect(survivorRTT, "3:[1]")
	c.expect(survivorRTT, "2:[1]") // it still applies entries
}

func TestSurvivorThatRefusesItsVoteCampaigns(t *testing.T) {
	for vote, want := range map[uint64]string{0: "2:[1]", 3: ""} {
		c := newSurvivors(t, 3, 1)
		c.see(leaderGone)
		c.expect(0, "3:[1]")
		for _, s := range c.all {
			s.leaderID = 0
			s.term = 6
		}
		c.all[3].save(pb.State{Term: 6, Vote: 3})
		c.all[2].save(pb.State{Term: 6, Vote: vote})
		c.expect(0, "")
		c.expect(survivorRTT/2, want)
		c.all[2].leaderID = 3
		c.all[3].leaderID = 3
		c.expect(survivorRTT, "")
		if len(c.all[2].LossReport().Groups) > 0 {
			t.Error("a group with a new leader is still reported")
		}
	}
}
