package placement

import (
	"fmt"
	"math"
)

// Queue is a new queue.
type Queue struct {
	Replicas int // at least 1
	Shards   int // 0 counts as 1; at most MaxGroups

	// NewGroup is the id for a group that the first shard starts, NewGroup+1 for the second, and so on. No group may have these ids.
	NewGroup uint64
}

// Home is the group of a queue or shard.
type Home struct {
	Group    uint64
	Want     int      // the group's Want from now on
	Founders []uint64 // if the group is new: its nodes, ascending
}

// Assign returns for each queue the homes of its shards, in order.
//
// A queue gets an empty group, else a new one until there are Policy.Groups, else the one with the least to do. The shards of a queue get
// different groups, on the nodes that have the fewest of them. A queue shares a group only with queues of the same Replicas where it can:
// a group with more replicas would cost more, and one with fewer would leave it short of replicas until the group is raised. For that,
// each value of Replicas may have enough groups to cover all nodes once, even beyond Policy.Groups.
//
// It returns ErrTooFewNodes if a queue asks for more replicas than there are nodes that are not leaving, or if no majority of a group for
// it would be up.
func (v View) Assign(queues ...Queue) ([][]Home, error) {
	w, err := v.workingCopy()
	if err != nil {
		return nil, err
	}
	a := newAssigner(w)
	homes := make([][]Home, len(queues))
	for i, q := range queues {
		switch {
		case q.Replicas < 1 || q.Shards < 0 || q.Shards > MaxGroups || q.NewGroup == 0 || q.NewGroup > math.MaxUint64-MaxGroups:
			return nil, invalid("the queue %+v", q)
		case q.Replicas > len(a.members):
			return nil, fmt.Errorf("%w: %d replicas need as many nodes, and there are %d", ErrTooFewNodes, q.Replicas, len(a.members))
		}
		a.shardsOn = map[*node]float64{}
		a.shardsIn = map[*host]float64{}
		for shard := range max(q.Shards, 1) {
			home, err := a.assign(q.Replicas, q.NewGroup+uint64(shard))
			if err != nil {
				return nil, err
			}
			homes[i] = append(homes[i], home)
		}
	}
	return homes, nil
}

// host is a group as a candidate for new queues.
type host struct {
	*group
	want int
	work float64 // its load plus its number of queues, so that idle queues spread too; 0 without queues
}

// assigner is the state of one call of View.Assign.
type assigner struct {
	*workingCopy
	hosts     []*host
	queueWork float64 // what a new queue is expected to add: the mean of the others

	// The shards of the current queue that are assigned so far. The maps are never iterated.
	shardsOn map[*node]float64
	shardsIn map[*host]float64
}

func newAssigner(w *workingCopy) *assigner {
	a := &assigner{workingCopy: w, queueWork: 1}
	work, queues := 0.0, 0
	for _, g := range w.groups {
		h := &host{group: g, want: g.Want}
		if g.Queues > 0 {
			h.work = g.Load + float64(g.Queues)
		}
		a.hosts = append(a.hosts, h)
		work = work + h.work
		queues = queues + g.Queues
		if g.Move != (Move{}) {
			w.apply(g, w.node(g.Move.From), w.node(g.Move.To))
		}
	}
	if queues > 0 {
		a.queueWork = work / float64(queues)
	}
	return a
}

// assign finds the home of one shard.
func (a *assigner) assign(replicas int, newID uint64) (Home, error) {
	var choice best[*host]
	alike := 0
	for _, h := range a.hosts {
		if h.ID == newID {
			return Home{}, invalid("the id %d is not free for a new group", newID)
		}
		if h.majority {
			choice.offer(h, a.rankOf(h, replicas))
			if h.want == replicas {
				alike++
			}
		}
	}
	cover := min((len(a.members)+replicas-1)/replicas, a.Groups)
	var founders []uint64
	if len(a.hosts) < MaxGroups && (len(a.hosts) < a.Groups || alike < cover) {
		g := &group{Group: &Group{ID: newID}, size: a.typicalSize()}
		fresh := &host{group: g, want: replicas}
		if nodes := a.founders(g.size, replicas, a.shardsOn); nodes != nil {
			g.on = nodes
			g.majority = true
			choice.offer(fresh, a.rankOf(fresh, replicas))
			if choice.choice == fresh {
				founders = ids(nodes)
				g.on = nil
				a.hosts = append(a.hosts, fresh)
				for _, n := range nodes {
					a.apply(g, nil, n)
				}
			}
		}
	}
	h := choice.choice
	if h == nil {
		return Home{}, fmt.Errorf("%w: no group with %d replicas would have a majority that is up", ErrTooFewNodes, replicas)
	}
	h.want = max(h.want, replicas)
	h.work = h.work + a.queueWork
	a.shardsIn[h]++
	for _, n := range h.on {
		a.shardsOn[n]++
	}
	return Home{h.ID, h.want, founders}, nil
}

func (a *assigner) rankOf(h *host, replicas int) rank {
	r := rank{last(h.want < replicas), last(h.want != replicas), 0, last(len(h.on) < replicas), 0, h.work}
	if len(a.shardsIn) > 0 {
		r[2] = a.shardsIn[h]
		for _, n := range h.on {
			r[4] += a.shardsOn[n] * a.shardsOn[n] / float64(len(h.on))
		}
	}
	return r
}

// typicalSize returns what a new group is expected to put on a node: the mean of the other groups. A new group is still empty, but with a
// size of zero it would simply go to the nodes with the fewest replicas.
func (w *workingCopy) typicalSize() amounts {
	size := amounts{count: 1}
	for _, g := range w.groups {
		for _, r := range measured {
			size[r] += g.size[r] / float64(len(w.groups))
		}
	}
	return size
}
