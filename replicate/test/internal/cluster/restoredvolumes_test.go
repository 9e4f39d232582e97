package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Goal: when three volumes are restored from snapshots of different moments and the two older ones start first, the newest never loses its
// messages in silence, and never waits without a reason. Method: the directories of running nodes are copied while virtual time stands
// still, as by a snapshot of the volume.

// restoredVolumes is one such restore.
type restoredVolumes struct {
	replicas int              // Config.Replicas with Join; 0 if the members are fixed
	order    []int            // the nodes, from the oldest copy to the newest
	gaps     [2]time.Duration // between the copies
	confirms [2]int           // messages that are confirmed in each gap
	election bool             // each group elects a leader in the second gap
	later    int              // messages that the older copies confirm before the newest starts
	compacts bool             // the older copies compact their logs before the newest starts
}

func TestRestoredVolumesOfDifferentMoments(t *testing.T) {
	const short, far = 100 * time.Millisecond, 3 * time.Second
	order := []int{0, 1, 2}
	cases := map[string]restoredVolumes{
		"fixed":       {order: order, gaps: [2]time.Duration{0, short}, confirms: [2]int{1, 5}, later: 20},
		"join, idle":  {replicas: replicate.EveryNode, order: order, confirms: [2]int{0, 20}},
		"placed":      {replicas: 3, order: order, gaps: [2]time.Duration{0, short}, confirms: [2]int{3, 3}, later: 3},
		"same term":   {order: order, confirms: [2]int{0, 5}, election: true, later: 20},
		"compacted":   {order: order, confirms: [2]int{0, 5}, later: 20, compacts: true},
		"same moment": {replicas: 3, order: order, later: 3},
		"far apart":   {replicas: 3, order: order, gaps: [2]time.Duration{far, far}, confirms: [2]int{3, 3}},
	}
	for seed := range uint64(sized(0, 60)) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		gap := func() time.Duration { return time.Duration(rnd.Int64N(int64(far) >> rnd.IntN(8))) }
		r := restoredVolumes{
			replicas: []int{0, replicate.EveryNode, 3}[seed%3], order: rnd.Perm(3), gaps: [2]time.Duration{gap(), gap()},
			confirms: [2]int{rnd.IntN(10), 2 + rnd.IntN(20)}, election: rnd.IntN(4) == 0, later: rnd.IntN(3) * 10,
		}
		r.compacts = !r.election && rnd.IntN(3) == 0 // both together can go unnoticed, see "Identity" in DESIGN.md
		cases[fmt.Sprint("seed ", seed)] = r
	}
	for name, r := range cases {
		simulateSample(t, 4, name, r.run)
	}
}

func (r restoredVolumes) run(t *testing.T) {
	t.Logf("%+v", r)
	c, all := r.form(t)
	copies, confirmed := r.takeCopies(c, all)
	together(len(all), func(i int) { all[i].stop() })
	c.prepare = func(cfg *replicate.Config) { cfg.OnFailure = func(error) {} } // a copy that could rejoin stays as it is

	older := []*instance{c.run(copies[0]), c.run(copies[1])}
	passes(5 * time.Second)
	wentOn := older[0].node.Report().NotReady == ""
	if wentOn {
		enqueueEach(c, older[0], r.later)
	}
	if wentOn && r.compacts {
		c.ok(older[0].broker.Compact(ctxOf(t)))
		c.ok(older[1].broker.Compact(ctxOf(t)))
	}
	newest := c.run(copies[2])
	passes(10 * time.Second)
	if wentOn {
		enqueueEach(c, older[1], r.later)
		passes(time.Second)
	}

	switch forked := wentOn && r.confirms[1] > 0; {
	case forked:
		requireStaleData(t, newest, newest, "went on with a restored copy", "empty its directory", "replicate.Recover")
		requireStaleData(t, older[0], newest, "conflicts with the majority's")
		if why := newest.broker.Health().WhyNotReady; !strings.Contains(why, string(problems.StaleData)) {
			t.Errorf("the newest copy is not ready because %q", why)
		}
		newest.stop()
		newest = c.run(copies[2])
		passes(time.Second)
		requireStaleData(t, newest, newest, "went on with a restored copy")
	case wentOn:
		c.await(3, older[0], older[1], newest)
		confirmed += 2 * r.later
	case !newest.broker.Health().Ready:
		requireStaleData(t, newest, older[0], "old copy", "original volumes")
	}
	newest.stop()
	kept, err := replicate.Check(ctxOf(t), newest.cfg.Dir)
	c.ok(err)
	i := slices.IndexFunc(kept.Queues, func(q replicate.RecoveryQueue) bool { return q.Name == "jobs" })
	if i < 0 || kept.Queues[i].Messages != confirmed || datadir.Exists(newest.cfg.Dir, datadir.RejoinFolder) {
		t.Fatalf("the newest copy should have kept %d messages:\n%v", confirmed, kept)
	}
}

// form starts three nodes with the queue "jobs", and lets them run until they know each other well.
func (r restoredVolumes) form(t *testing.T) (c *cluster, all []*instance) {
	switch r.replicas {
	case 0:
		c = newCluster(t)
		for _, cfg := range c.cfgs {
			all = append(all, c.run(cfg))
		}
	case replicate.EveryNode:
		c = newJoinCluster(t, 3, 3)
		all = c.form()
	default:
		c, all = placedCluster(t, 3, r.replicas, 2)
	}
	c.put(all[0], "jobs", 0)
	passes(3 * time.Second)
	return c, all
}

// takeCopies returns the Config of each copy, from the oldest to the newest, and the number of messages in the newest.
func (r restoredVolumes) takeCopies(c *cluster, all []*instance) (copies []replicate.Config, confirmed int) {
	for i, node := range r.order {
		if i == 2 && r.election {
			moveAllLeaders(all)
		}
		if i > 0 {
			enqueueEach(c, all[node], r.confirms[i-1])
			confirmed += r.confirms[i-1]
			passes(r.gaps[i-1])
		}
		passes(0)
		cfg := all[node].cfg
		cfg.Dir = dataDir(c.tb)
		c.ok(os.CopyFS(cfg.Dir, os.DirFS(all[node].cfg.Dir)))
		copies = append(copies, cfg)
	}
	return copies, confirmed
}

// moveAllLeaders makes each group elect another leader.
func moveAllLeaders(all []*instance) {
	for i, in := range all {
		for _, l := range partsOf(in.node).groups.AllHosted() {
			if in.node.Leader(l.ID()) == in.node.Node() {
				_ = in.node.MoveLeader(l.ID(), all[(i+1)%len(all)].node.Node()) // the leader may have just changed
			}
		}
	}
	passes(20 * time.Millisecond)
}

// enqueueEach publishes n messages to the queue "jobs", each after the confirm of the last.
func enqueueEach(c *cluster, in *instance, n int) {
	c.tb.Helper()
	for i := range n {
		_, err := in.broker.Enqueue(ctxOf(c.tb), "jobs", bourse.Message{Body: bodyOf(i)})
		c.ok(err)
	}
}

// requireStaleData fails unless a node reports the problem stale_data about a node, with a text that has all the parts.
func requireStaleData(t *testing.T, at, about *instance, parts ...string) {
	t.Helper()
	report := at.node.Report()
	if !slices.ContainsFunc(report.Problems, func(p engine.Problem) bool {
		lacks := func(part string) bool { return !strings.Contains(p.Text, part) }
		return p.Kind == string(problems.StaleData) && p.Node == about.node.Node() && !slices.ContainsFunc(parts, lacks)
	}) {
		t.Fatalf("no stale_data with %q; not ready: %q; problems: %+v", parts, report.NotReady, report.Problems)
	}
}
