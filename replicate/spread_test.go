package replicate

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
)

// Goal: leaders end up spread by number and by load, and then stay. Method: tables for the decisions; random clusters in which all nodes
// decide until none wants anything; three brokers.

// seatsOf reads shards from 1 on, each as leader:load. One with ! stays, and one with ? lags.
func seatsOf(text string) (seats []seat) {
	for i, word := range strings.Fields(text) {
		s := seat{shard: uint64(i + 1), stays: strings.Contains(word, "!"), lags: strings.Contains(word, "?")}
		_, _ = fmt.Sscanf(word, "%d:%f", &s.leader, &s.load) // the load may be missing
		seats = append(seats, s)
	}
	return seats
}

func TestChoose(t *testing.T) {
	for _, c := range []struct {
		name, seats string
		want        uint64 // by node 1
	}{
		{"even", "1 2 3", 0},
		{"one more is even too", "1 2 2 3", 0},
		{"two more are not", "2 2 3", 1},
		{"from the node with most", "2 2 3 3 3", 3},
		{"not one that stays", "2! 2 3", 2},
		{"all stay", "2! 2! 2!", 0},
		{"this node lags anywhere", "2 2 2 3?", 0},
		{"an election runs", "2 2 2 0", 0},
		{"load before numbers", "1 1 2:900 2:900", 3},
		{"the load that evens out most", "2:200 2:900 2:700", 2},
		{"a busy one alone stays", "1 2:9000", 0},
		{"a quiet one goes in its place", "2:9000 2", 2},
		{"a small gain", "1:900 2:1000 2:200", 0},
		{"a small load", "1 1 2:90 2:90", 0},
		{"numbers do not undo load", "1:900 2:300 2:300 2:300", 0},
	} {
		if got := choose(1, seatsOf(c.seats)); got != c.want {
			t.Errorf("%s: of %s node 1 takes shard %d, want %d", c.name, c.seats, got, c.want)
		}
	}
}

func TestSuccessors(t *testing.T) {
	for seats, want := range map[string]map[uint64]uint64{
		"2 3":             {},
		"1 1 1 1":         {1: 2, 2: 3, 3: 2, 4: 3},
		"1 1 2 2":         {1: 3, 2: 3},
		"1:500 2:900 3 3": {1: 3},
	} {
		if got := successors(1, func(uint64) []uint64 { return []uint64{2, 3} }, seatsOf(seats)); !maps.Equal(got, want) {
			t.Errorf("%s: %v, want %v", seats, got, want)
		}
	}
}

// The moves end even without rests, and although each node measures a little differently each time.
func TestSpreadingEnds(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		nodes, seats := 2+rnd.Uint64N(MaxMembers-1), make([]seat, 1+rnd.IntN(30))
		for i := range seats {
			seats[i] = seat{shard: uint64(i + 1), leader: 1 + rnd.Uint64N(2), load: float64(seed % 2 * rnd.Uint64N(2) * rnd.Uint64N(5000))}
		}
		for turn, last := uint64(0), uint64(0); turn < last+5*nodes; turn++ {
			seen := slices.Clone(seats)
			for i := range seen {
				seen[i].load *= 0.97 + 0.06*rnd.Float64()
			}
			if shard := choose(turn%nodes+1, seen); shard != 0 {
				seats[shard-1].leader = turn%nodes + 1
				last = turn
			}
			if last > 2*nodes*uint64(len(seats)) {
				t.Fatalf("seed %d: leaders still move: %v", seed, seats)
			}
		}
		count, _ := tally(seats)
		for node := range nodes {
			if seed%2 == 0 && count[node+1] < slices.Max(slices.Collect(maps.Values(count)))-1 {
				t.Fatalf("seed %d: %d nodes lead %v", seed, nodes, count)
			}
		}
	}
}

func TestSurvey(t *testing.T) {
	c := newTrio(t, true)
	p := c.all[1]
	look := func() seat { return p.node.survey(p.node.openLogs())[0] }
	p.replica.commands.Add(1e9) // a replay
	for _, want := range []int{5, 30} {
		rounds := -1
		for ; look().stays && rounds < 100; rounds++ {
			p.replica.commands.Add(2000)
			p.node.measure(2 * time.Second)
		}
		if rounds != want {
			t.Errorf("the leader of term %d stayed for %d rounds, want %d", c.term, rounds, want)
		}
		c.term++
	}
	c.term--
	if s := look(); s.load < 990 || s.load > 1000 || s.lags || s.leader != 1 {
		t.Errorf("with 1,000 commands a second: %+v", s)
	}
	p.index += mostLag + 1
	if _, lag := p.node.Progress(2); lag != mostLag+1 || !look().lags {
		t.Errorf("%d entries behind: %+v", lag, look())
	}
	p.shard = 1
	if !look().stays {
		t.Error("the catalogue may move")
	}
	p = newTrio(t, false).all[1]
	if !look().lags {
		t.Error("a node may take leaders by the old rules")
	}
}

// Leaders spread, and again after a restart. Stats show it.
func TestLeadersSpread(t *testing.T) { simulate(t, testLeadersSpread) }

func testLeadersSpread(t *testing.T) {
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].KeepLeaders = false
	}
	b := c.startBrokers(t, func(*Node) {})
	ctx := ctxOf(t)
	for _, name := range []string{"a", "b", "c", "d"} { // six shards, with the catalogue and the parking queue
		if err := b.at(0).Declare(ctx, bourse.Queue{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	var stats bourse.ClusterStats
	even := func() bool {
		stats = b.at(0).Stats().Cluster
		return len(stats.Nodes) == 3 && stats.Leader != 0 && !slices.ContainsFunc(stats.Nodes, func(n bourse.NodeStats) bool {
			if n.Node == stats.Leader {
				n.Leads++
			}
			return n.Leads != 2 || n.Session == 0
		})
	}
	until(t, "each node leads two shards", even)
	before := stats.Nodes[2].Session
	b.close(t, 2)
	b.nodes[2] = nil
	err := b.start()
	if err == nil {
		b.all[2], err = bourse.NewBroker(ctxOf(t), bourse.Options{Engine: b.nodes[2]})
	}
	if err != nil {
		t.Fatal(err)
	}
	until(t, "they do again, one in a new session", func() bool { return even() && stats.Nodes[2].Session > before })
	if stats.Node != 1 || stats.Leaderless != 0 || stats.Nodes[0].Lease <= 0 || stats.Nodes[0].Lease > 2*leastLease {
		t.Errorf("%+v", stats)
	}
	until(t, "c is the busiest queue, and then a", func() bool {
		batch := append(slices.Repeat([]bourse.Message{{RoutingKey: "c"}}, 5), bourse.Message{RoutingKey: "a"})
		if err := b.at(1).PublishBatch(ctx, batch); err != nil {
			t.Fatal(err)
		}
		top := b.at(0).Stats().Cluster.Busiest
		return len(top) > 1 && top[0].Name == "c" && top[1].Name == "a" && top[0].Leader != 0
	})
}

// A look at the progress of a shard does not keep its old snapshots on the disk.
func TestProgressKeepsNoSnapshot(t *testing.T) { simulate(t, testProgressKeepsNoSnapshot) }

func testProgressKeepsNoSnapshot(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, _ := c.openAll()
	n := c.nodes[0]
	for range 3 {
		until(t, "another snapshot", func() bool {
			publish(t, newStream(t), 1, logs)
			_, err := n.host.SyncRequestSnapshot(ctxOf(t), 1, dragonboat.DefaultSnapshotOption)
			return err == nil
		})
		n.Progress(1)
	}
	until(t, "one snapshot is left", func() bool {
		files := 0
		err := filepath.WalkDir(c.cfgs[0].Dir, func(name string, _ fs.DirEntry, err error) error {
			if filepath.Ext(name) == ".gbsnap" {
				files++
			}
			return err
		})
		return err == nil && files == 1
	})
}
