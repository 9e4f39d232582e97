package placement

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a cluster for the planner to steer. Method: in each round the world shows the planner a view with noisy load, and carries out its
// plan step by step. Copies take time and may fail. The safety rules and the throttle are checked at every step. The world, the guarantees
// and the lower bound use only what the package exports. Queues get their groups from a real topology.

const (
	round           = 30 * time.Second
	rebuildAfter    = 5 * time.Minute
	rest            = 10 * time.Minute
	nodeMoves       = 2
	clusterMoves    = 16
	defaultReplicas = 3

	noise       = 0.1  // each reading of a group's load is off by up to this part
	failureRate = 0.1  // of copies
	quietRounds = 40   // without a move count as convergence; twice the rest, so that no move can be merely postponed
	mostRounds  = 3000 // until convergence
	totalLoad   = 1e6
	diskBytes   = 1 << 40
)

type simQueue struct {
	group *simGroup
	load  float64
	bytes int64
}

type simGroup struct {
	Group       // with the true load
	copying int // rounds until the new replica has caught up, or a removal takes effect
}

type world struct {
	t      *testing.T
	name   string
	rnd    *rand.Rand
	zones  int // 0 if the nodes name none
	now    time.Time
	paused bool
	nodes  []Node
	index  []int // by id: 1 + the position in nodes, or 0
	groups []*simGroup
	queues []simQueue

	topology *topology.Topology
	lastNode uint64
	copies   []Move // that have succeeded
	failures int
	plan     Plan // the last
}

func newWorld(t *testing.T, seed uint64, nodes, zones int) *world {
	w := &world{t: t, rnd: rand.New(rand.NewPCG(seed, 34)), zones: zones, now: time.Unix(1e9, 0), index: []int{0}}
	w.topology = topology.New(topology.Limits{})
	for i := range nodes {
		w.join(w.zone(i))
	}
	return w
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s: %s\nreplay: go test -tags long -run '^%s$' ./internal/placement", w.name, fmt.Sprintf(format, args...), w.t.Name())
}

func (w *world) zone(i int) string {
	if w.zones == 0 {
		return ""
	}
	return string(rune('a' + i%w.zones))
}

func (w *world) join(zone string) {
	w.lastNode++
	w.nodes = append(w.nodes, Node{ID: w.lastNode, Zone: zone})
	w.index = append(w.index, len(w.nodes))
}

// node returns nil for a node that is no member.
func (w *world) node(id uint64) *Node {
	if i := w.index[id]; i > 0 {
		return &w.nodes[i-1]
	}
	return nil
}

func (w *world) anyNode() *Node { return &w.nodes[w.rnd.IntN(len(w.nodes))] }

func (w *world) forget(id uint64) {
	w.nodes = slices.DeleteFunc(w.nodes, func(n Node) bool { return n.ID == id })
	w.index[id] = 0
	for i, n := range w.nodes {
		w.index[n.ID] = i + 1
	}
}

func (w *world) up(id uint64) bool { n := w.node(id); return n != nil && n.AwaySince.IsZero() }

// stays reports whether a node may keep replicas.
func (w *world) stays(id uint64) bool { return w.up(id) && !w.node(id).Leaving }

func (w *world) majority(replicas []uint64) bool {
	up := 0
	for _, id := range replicas {
		if w.up(id) {
			up++
		}
	}
	return 2*up > len(replicas)
}

// running returns the groups that have a majority.
func (w *world) running() []*simGroup {
	return slices.DeleteFunc(slices.Clone(w.groups), func(g *simGroup) bool { return !w.majority(g.Replicas) })
}

func (w *world) group(id uint64) *simGroup {
	i, _ := slices.BinarySearchFunc(w.groups, id, func(g *simGroup, id uint64) int { return int(g.ID) - int(id) })
	return w.groups[i]
}

func (w *world) view() View {
	v := View{Now: w.now, Nodes: slices.Clone(w.nodes), Paused: w.paused, Groups: make([]Group, len(w.groups))}
	v.Policy = Policy{RebuildAfter: rebuildAfter, Cooldown: rest, NodeMoves: nodeMoves, ClusterMoves: clusterMoves}
	used := make([]int64, w.lastNode+1)
	for i, g := range w.groups {
		v.Groups[i] = g.Group
		v.Groups[i].Load *= 1 + noise*(2*w.rnd.Float64()-1)
		if !w.majority(g.Replicas) {
			v.Groups[i].Load = 0
		}
		for _, id := range g.Replicas {
			used[id] += g.Bytes
		}
	}
	for i, n := range v.Nodes {
		v.Nodes[i].FreeBytes = diskBytes - used[n.ID]
	}
	return v
}

// zipf returns loads that sum up to totalLoad, in random order. That of rank k is proportional to 1/k^skew.
func (w *world) zipf(queues int, skew float64) []float64 {
	loads, sum := make([]float64, queues), 0.0
	for k := range loads {
		loads[k] = math.Pow(float64(k+1), -skew)
		sum += loads[k]
	}
	for k := range loads {
		loads[k] *= totalLoad / sum
	}
	w.rnd.Shuffle(queues, func(i, j int) { loads[i], loads[j] = loads[j], loads[i] })
	return loads
}

// declare creates queues in batches, and a few of them with shards. Each load is that of a queue or a shard, and becomes known only after
// it is placed.
func (w *world) declare(loads []float64, replicas func() int) {
	const shards = 16
	for batch := range slices.Chunk(loads, 200) {
		var queues []model.Declaration
		for left := len(batch); left > 0; {
			q := model.Settings{Name: fmt.Sprint("q", len(w.queues)+left), Replicas: replicas()}
			if left >= shards && w.rnd.IntN(500) == 0 {
				q.Shards = shards
			}
			queues = append(queues, q)
			left -= max(q.Shards, 1)
		}
		for i, g := range w.place(queues...) {
			// The backlog is a minute of 1 KB messages, plus a part that does not depend on the load.
			w.queues = append(w.queues, simQueue{g, batch[i], int64(60e3*batch[i] + 20e6*math.Exp(w.rnd.NormFloat64()))})
		}
		w.sumQueues()
	}
}

// place declares queues as the metadata group does, and returns the group of each queue or shard.
func (w *world) place(queues ...model.Declaration) (homes []*simGroup) {
	grouping := topology.Grouping{MaxGroups: DefaultGroups(len(w.nodes)), Replicas: defaultReplicas}
	for _, g := range w.view().Groups {
		grouping.Loads = append(grouping.Loads, topology.Load{Group: g.ID, Commands: uint32(g.Load)})
	}
	next, created, err := w.topology.Declare(queues)
	if err != nil {
		w.fail("%v", err)
	}
	next.AssignGroups(created, grouping)
	w.topology = next
	w.foundGroups()
	for _, q := range created {
		g := w.group(next.Group(q.ID))
		if len(g.Replicas) != q.Replicas {
			w.fail("wrong number of replicas: a queue that asks for %d is put into %+v", q.Replicas, g.Group)
		}
		homes = append(homes, g)
	}
	return homes
}

// foundGroups brings the groups up to date with the topology, and gives the new ones their nodes.
func (w *world) foundGroups() {
	var fresh []Group
	for i, need := range w.topology.Needs() {
		want := need.Replicas
		if need.Default {
			want = max(want, defaultReplicas)
		}
		if i < len(w.groups) {
			w.groups[i].Want = want
			w.groups[i].ShardsOf = need.ShardsOf
		} else {
			fresh = append(fresh, Group{ID: need.Group, Want: want, ShardsOf: need.ShardsOf})
		}
	}
	founders, err := w.view().Founders(fresh...)
	if err != nil {
		w.fail("%v", err)
	}
	for i, g := range fresh {
		g.Replicas = founders[i]
		w.groups = append(w.groups, &simGroup{Group: g})
	}
}

func (w *world) sumQueues() {
	for _, g := range w.groups {
		g.Load = 0
		g.Bytes = 0
	}
	for _, q := range w.queues {
		g := q.group
		g.Load = g.Load + q.load
		g.Bytes = g.Bytes + q.bytes
	}
}

// step runs one round, and reports whether a move was in flight.
func (w *world) step() (busy bool) {
	w.now = w.now.Add(round)
	var err error
	w.plan, err = w.view().Plan()
	if err != nil {
		w.fail("%v", err)
	}
	for _, m := range w.plan.Cancel {
		w.group(m.Group).Move = Move{}
	}
	for _, m := range w.plan.Start {
		w.begin(m)
	}
	w.checkThrottle()
	for _, g := range w.groups {
		if g.Move != (Move{}) && w.majority(g.Replicas) {
			w.advance(g)
			busy = true
		}
	}
	return busy || len(w.plan.Cancel) > 0
}

func (w *world) begin(m Move) {
	g := w.group(m.Group)
	switch from := w.node(m.From); {
	case w.paused:
		w.fail("started during a pause: %v", m)
	case g.Move != Move{}:
		w.fail("two changes at once: %v; %v", g.Move, m)
	case !w.majority(g.Replicas):
		w.fail("started without a majority: %v", m)
	case m.From != 0 && !slices.Contains(g.Replicas, m.From), m.To != 0 && (slices.Contains(g.Replicas, m.To) || !w.stays(m.To)):
		w.fail("impossible for the replicas %v: %v", g.Replicas, m)
	case m.Reason == Rebuild && from != nil && (w.up(m.From) || w.now.Sub(from.AwaySince) < rebuildAfter):
		w.fail("rebuilt too early: %v", m)
	case slices.Contains([]Reason{Load, Bytes, Disk, Share, Shards}, m.Reason) && w.beside(g, m.To, m.From) > w.beside(g, m.From, m.From):
		w.fail("zones not apart after %v", m)
	}
	g.copying = w.rnd.IntN(3) + int(g.Bytes/2e9)
	g.Move = m
}

// beside counts the replicas of a group in the zone of a node, except one.
func (w *world) beside(g *simGroup, node, except uint64) (replicas int) {
	for _, id := range g.Replicas {
		if id != except && w.stays(id) && w.node(id).Zone == w.node(node).Zone {
			replicas++
		}
	}
	return replicas
}

func (w *world) checkThrottle() {
	if len(w.plan.Start) == 0 {
		return
	}
	all, byNode := 0, map[uint64]int{}
	for _, g := range w.groups {
		if g.Move != (Move{}) && w.majority(g.Replicas) {
			all++
			byNode[g.Move.From]++
			byNode[g.Move.To]++
		}
	}
	for _, m := range w.plan.Start {
		if all > clusterMoves || w.up(m.From) && byNode[m.From] > nodeMoves || w.up(m.To) && byNode[m.To] > nodeMoves {
			w.fail("throttle: %d moves in flight, %d and %d on the nodes of %v", all, byNode[m.From], byNode[m.To], m)
		}
	}
}

// advance takes the next step of a move. It obeys blindly, so only the planner keeps the group safe.
func (w *world) advance(g *simGroup) {
	m := g.Move
	switch to := w.node(m.To); {
	case m.To == 0 && g.copying > 0: // a removal takes time too, in which it can become unsafe
		g.copying--
	case m.To == 0 || slices.Contains(g.Replicas, m.To):
		g.Replicas = slices.DeleteFunc(slices.Clone(g.Replicas), func(id uint64) bool { return id == m.From })
		if m.To == 0 && len(g.Replicas) < g.Want {
			w.fail("too few replicas: %d of %d after %v", len(g.Replicas), g.Want, m)
		}
		if !w.majority(g.Replicas) {
			w.fail("majority lost by %v", m)
		}
		g.Move = Move{}
		g.MovedAt = w.now
	case !w.up(m.To):
	case g.copying > 0:
		g.copying--
	case w.rnd.Float64() < failureRate:
		g.Move = Move{}
		to.Failures = to.Failures + 1
		to.FailedAt = w.now
		w.failures++
	default:
		g.Replicas = append(slices.Clone(g.Replicas), m.To)
		to.Failures = 0
		w.copies = append(w.copies, m)
	}
}

// settle runs until the planner has nothing more to do, and returns the rounds up to its last move.
func (w *world) settle() (rounds int) { return w.settleFor(quietRounds) }

func (w *world) settleFor(quiet int) (rounds int) {
	for i := 1; i-rounds <= quiet; i++ {
		if w.step() {
			rounds = i
		}
		if rounds > mostRounds {
			w.fail("no convergence in %d rounds; the last copies: %v", rounds, w.copies[max(0, len(w.copies)-4):])
		}
	}
	return rounds
}
