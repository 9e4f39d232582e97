package replicate

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// Goal: when the process of a leader is gone, exactly one survivor campaigns at once, and one that can win; while the process lives, none
// does. Method: nodes without a Raft group or a network, whose hellos and clock the test moves; then real nodes whose election timers are
// turned off, so that only the fast path can give them a leader.

// survivor is a node that follows node 1 in all groups, in term 5.
type survivor struct {
	dragonboat.ReadonlyLogReader
	*Node
	leaderID, term      uint64
	lastTerm, lastIndex uint64
	campaigned          []uint64 // shards, since the last call of survivors.run
}

func (s *survivor) GetRange() (first, last uint64) { return 1, s.lastIndex }
func (s *survivor) Term(uint64) (uint64, error)    { return s.lastTerm, nil }

// save stores a Raft state for shard 1.
func (s *survivor) save(state pb.State) {
	benchMust(s.store.SaveRaftState([]pb.Update{{ShardID: 1, ReplicaID: s.cfg.NodeID, State: state}}, 1))
}

type survivors struct {
	*testing.T
	all map[uint64]*survivor // by NodeID, from 2
	now time.Time
}

const survivorRTT = 50 * time.Millisecond

func newSurvivors(t *testing.T, size, shards uint64) *survivors {
	c, members := &survivors{T: t, all: map[uint64]*survivor{}, now: time.Unix(1, 0)}, map[uint64]string{}
	for id := uint64(1); id <= size; id++ {
		members[id] = fmt.Sprint("node:", id)
	}
	for id := uint64(2); id <= size; id++ {
		n := &Node{cfg: Config{NodeID: id, Members: members, RTT: survivorRTT, Logger: slog.New(slog.DiscardHandler)}}
		s := &survivor{Node: n, leaderID: 1, term: 5, lastTerm: 5, lastIndex: 10}
		n.failover.starts = map[uint64]uint64{}
		n.failover.orphans = map[uint64]*orphan{}
		n.logs = map[uint64]*shardLog{}
		n.leader = func(uint64) (uint64, uint64, bool, error) { return s.leaderID, s.term, s.leaderID != 0, nil }
		n.stored = n.storedAt
		n.transport = &transport{cfg: n.cfg, node: n, messages: func(batch pb.MessageBatch) {
			s.campaigned = append(s.campaigned, batch.Requests[0].ShardID)
		}}
		for shard := uint64(1); shard <= shards; shard++ {
			n.logs[shard] = newShardLog(n, shard, enginetest.NewMachine())
			n.logs[shard].reader = s
		}
		var err error
		n.store, err = raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 4096}})
		benchMust(err)
		t.Cleanup(func() { _ = n.store.Close() })
		n.hosting.Store(true)
		c.all[id] = s
	}
	c.see(peerView{contact: contactUp, hello: &hello{Start: 1}})
	c.expect(0, "")
	return c
}

// see sets what the nodes know of node 1; none: all nodes.
func (c *survivors) see(leader peerView, nodes ...uint64) {
	for id, s := range c.all {
		if len(nodes) == 0 || slices.Contains(nodes, id) {
			s.transport.peers.update(1, func(v *peerView) { *v = leader })
		}
	}
}

// run lets time pass and the nodes exchange their reports. It returns the shards that each node has campaigned for.
func (c *survivors) run(d time.Duration) map[uint64][]uint64 {
	c.now = c.now.Add(d)
	for range 3 {
		for id, s := range c.all {
			s.failOver(c.now)
			for _, to := range c.all {
				to.transport.peers.update(id, func(v *peerView) {
					v.hello = &hello{Start: id, Loss: s.lossReport()}
					v.contact = contactUp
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
	leaderGone      = peerView{contact: contactGone, hello: &hello{Start: 1}}
	leaderRestarted = peerView{contact: contactUp, hello: &hello{Start: 7}}
)

func TestLiveLeaderIsNotDeposed(t *testing.T) {
	for name, disturb := range map[string]func(*survivors){
		"paused or cut off":   func(c *survivors) { c.see(peerView{contact: contactSilent, hello: &hello{Start: 1}}) },
		"a wrong certificate": func(c *survivors) { c.see(peerView{contact: contactRefused, hello: &hello{Start: 1}}) },
		"a clone":             func(c *survivors) { c.see(peerView{contact: contactUp, hello: &hello{Start: 7}, refusal: &refusal{}}) },
		"refused at one node": func(c *survivors) { c.see(leaderGone, 2) },
		"refused at two nodes of five, and silent at the others": func(c *survivors) {
			c.see(peerView{contact: contactSilent})
			c.see(leaderGone, 2, 3)
		},
		"refused at one node after the other": func(c *survivors) {
			for id := range c.all {
				c.see(leaderGone, id)
				c.expect(survivorRTT, "")
				c.see(peerView{contact: contactUp, hello: &hello{Start: 1}})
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
	for _, leader := range []peerView{leaderGone, leaderRestarted} {
		for size, want := range map[uint64]string{3: "2:[2 4] 3:[1 3]", 5: "2:[4] 3:[1] 4:[2] 5:[3]"} {
			c := newSurvivors(t, size, 4)
			c.see(leader)
			c.expect(0, want)
		}
	}
}

func TestManyGroupsAreReportedInTurn(t *testing.T) {
	c := newSurvivors(t, 3, MaxGroups+1)
	c.see(leaderGone)
	elected := map[uint64]uint64{}
	for _, s := range c.all {
		s.leader = func(shard uint64) (uint64, uint64, bool, error) {
			if node := elected[shard]; node != 0 {
				return node, 6, true, nil
			}
			return 1, 5, true, nil
		}
	}
	for range MaxGroups/mostReported + 1 {
		for node, shards := range c.run(0) {
			for _, shard := range shards {
				if elected[shard] != 0 {
					t.Fatalf("shard %d has a second candidate", shard)
				}
				elected[shard] = node
			}
		}
		h := hello{Loss: c.all[2].lossReport()}
		h.Loss.Groups = slices.Repeat([]lostGroup{{MaxGroups, 1 << 63, 1 << 63, 1 << 63, true}}, len(h.Loss.Groups))
		if size := len(h.encode()); size > helloMost/2 {
			t.Fatalf("a report can take %d bytes of a hello", size)
		}
	}
	if len(elected) != MaxGroups+1 {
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
		"no backlog":  func(first, _ *survivor) { first.lastIndex += mostLag },
		"disk space":  func(first, _ *survivor) { first.space.state.Store(&spaceState{spaceReport: spaceReport{Full: true}}) },
		"not leaving": func(first, _ *survivor) { first.leaving.Store(true) },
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
		if len(c.all[2].lossReport().Groups) > 0 {
			t.Error("a group with a new leader is still reported")
		}
	}
}

func TestElectionWithoutTimers(t *testing.T) {
	t.Parallel()
	for _, size := range []uint64{3, 5} {
		simulateCase(t, fmt.Sprint(size), func(t *testing.T) {
			const shards = 4
			c := newClusterOf(t, size)
			benchMust(c.start())
			for _, n := range c.nodes {
				n.settings = func(shard uint64) config.Config {
					s := n.cfg.replica(shard)
					s.ElectionRTT = uint64(2 * patience / n.cfg.RTT)
					return s
				}
				for shard := uint64(1); shard <= shards; shard++ {
					_, err := n.Open(context.Background(), shard, enginetest.NewMachine())
					benchMust(err)
				}
			}
			until(t, "Raft messages flow between all nodes", func() bool { // without timers a lost request for a vote is never repeated
				return !slices.ContainsFunc(c.nodes, func(n *Node) bool {
					return slices.ContainsFunc(n.others(), func(id uint64) bool {
						return accepted(n.transport.peers.view(id)) == nil || !n.transport.flows(id)
					})
				})
			})
			// leaders waits until the nodes have the same leader and log in each group, and counts the groups by leader.
			leaders := func(nodes []*Node, term uint64, nudge func(shard uint64)) map[uint64]int {
				count := map[uint64]int{}
				for shard := uint64(1); shard <= shards; shard++ {
					until(t, fmt.Sprint("a leader has opened its epoch in term ", term), func() bool {
						nudge(shard)
						return !slices.ContainsFunc(nodes, func(n *Node) bool {
							l := n.openLogs()[shard-1]
							l.replica.run.Lock()
							defer l.replica.run.Unlock()
							return l.replica.position.epoch < term
						})
					})
					leader, now := nodes[0].openLogs()[shard-1].ledBy()
					count[leader]++
					if now != term {
						t.Errorf("shard %d is in term %d, want %d", shard, now, term)
					}
				}
				return count
			}
			leaders(c.nodes, 2, func(shard uint64) { c.nodes[0].campaign(shard, 2, 1) })
			c.crash(0)
			defer together(int(size)-1, func(i int) { c.crash(1 + i) }) // Close would try to hand over for 20 RTT
			if count := leaders(c.nodes[1:], 3, func(uint64) {}); size == 3 && !maps.Equal(count, map[uint64]int{2: 2, 3: 2}) {
				t.Errorf("groups by leader: %v", count)
			}
		})
	}
}
