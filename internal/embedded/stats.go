package embedded

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

func (n *Node) Stats() backend.Stats {
	now := n.Now()
	out := backend.Stats{
		Published: n.published.Load(), Unroutable: n.unroutable.Load(), Parked: n.forwarder.parked.Load(),
		Pending: int(n.Gate.Pending().Count()), Memory: n.Gate.Usage(), Schedules: n.scheduleStats(),
	}
	n.Mode.Report(&out, now)
	out.Clients = n.servers.Clients()
	m := &out.Memory
	m.Used = m.Waiting + m.Transient + m.IDs + m.Pending + m.Cached + m.ReadAhead
	out.Pinned = n.pinnedMemory(m)
	t := n.Routes.Load()
	if out.Cluster.Replicas != 0 {
		n.refreshStats(t.Queues)
	}
	out.Queues = make([]backend.QueueStats, 0, t.QueueCount())
	for def := range t.AllNamed {
		if q, ok := n.namedStats(&def, now); ok {
			out.Queues = append(out.Queues, q)
		}
	}
	return out
}

func (n *Node) QueueStats(queue string) (backend.QueueStats, bool) {
	def, ok := n.Routes.Load().Named(queue)
	if !ok {
		return backend.QueueStats{}, false
	}
	if n.Placement.Separate {
		n.refreshStats(slices.Values(n.Routes.Load().QueuesOf(queue)))
	}
	return n.namedStats(&def, n.Now())
}

func (n *Node) CurrentStats(ctx context.Context, queue string) (stats backend.QueueStats, _ error) {
	all, err := n.findAll(ctx, queue)
	if err == nil {
		err = cmp.Or(n.inParallel(ctx, len(all), func(ctx context.Context, i int) error {
			if overlay := n.Placement.Overlay(all[i].def.ID); overlay != nil {
				_ = overlay.Flush(ctx) // an overlay that is closed has nothing to count
			}
			return all[i].replica.Flush(ctx)
		})...)
	}
	if err != nil && !errors.Is(err, engine.ErrQueueGone) {
		return stats, err
	}
	stats, ok := n.QueueStats(queue)
	if !ok || err != nil {
		return stats, engine.ErrNotFound
	}
	if stats.Stale || slices.ContainsFunc(stats.Shards, func(s backend.QueueStats) bool { return s.Stale }) {
		return stats, errtext.Errorf("%w: no node that stores the queue answers", engine.ErrNoQuorum)
	}
	return stats, nil
}

// refreshStats asks other nodes about those of the queues that this one does not store.
func (n *Node) refreshStats(queues iter.Seq[model.QueueDef]) {
	byReplica := map[*replica.Replica][]model.QueueID{}
	for def := range queues {
		if r := n.Placement.Of(def.ID); r != nil && r.State.IsProxy() {
			byReplica[r] = append(byReplica[r], def.ID)
		}
	}
	var asking sync.WaitGroup
	for r, ids := range byReplica {
		asking.Go(func() { r.Stats.Refresh(ids) }) // which waits only briefly
	}
	asking.Wait()
}

// namedStats returns the statistics of a queue from Topology.Named, which may be sharded.
func (n *Node) namedStats(def *model.QueueDef, now model.Instant) (backend.QueueStats, bool) {
	if !def.IsSharded() {
		return n.queueStats(def.ID, now)
	}
	shards := make([]backend.QueueStats, def.Shards)
	for i := range shards {
		var ok bool
		shards[i], ok = n.queueStats(def.ID+model.QueueID(i), now)
		if !ok {
			return backend.QueueStats{}, false
		}
	}
	return backend.QueueStats{Name: def.Name, Shards: shards}, true
}

func (n *Node) queueStats(id model.QueueID, now model.Instant) (stats backend.QueueStats, ok bool) {
	r := n.Placement.Of(id)
	if r == nil || !r.Stats.Queue(id, now, &stats) {
		return stats, false
	}
	n.Mode.Locate(r, &stats)
	if overlay := n.Placement.Overlay(id); overlay != nil {
		stats.Overlay = new(backend.QueueStats)
		overlay.Stats.Queue(id, now, stats.Overlay)
	}
	return stats, true
}

func (n *Node) Consumers(queue string) (all []model.ConsumerStats) {
	for _, def := range n.Routes.Load().QueuesOf(queue) {
		var transient map[model.ConsumerID]int
		if overlay := n.Placement.Overlay(def.ID); overlay != nil {
			transient = overlay.Consumers.UnackedByOwner(def.ID)
		}
		r := n.Placement.Of(def.ID)
		if r == nil {
			continue
		}
		for _, c := range r.Stats.Consumers(def.ID) {
			c.Unacked += transient[c.ID]
			all = append(all, c)
		}
	}
	return all
}

func (n *Node) scheduleStats() (all []backend.ScheduleStats) {
	states, offset := n.Placement.First.Metadata.Schedules()
	for i := range states {
		a := &states[i]
		s := backend.ScheduleStats{Name: a.Name, Fired: a.Fired, Skipped: a.Skipped, Unroutable: a.Unroutable}
		s.Waiting = n.scheduler.blockedBy(a)
		s.NoRoute = n.noRoute(&a.Schedule)
		s.Held = n.scheduler.wait.holds(a)
		if a.Due == 0 { // the scheduler has not computed it yet; this may read a time zone file
			if tt, bad := cron.New(a.Schedule, a.Since); bad == nil {
				a.Due = cron.Decide(a, &tt, a.Since).Next
			}
		}
		if a.Due != 0 && a.Due != model.Never {
			s.Next = clock.WallTime(a.Due, offset-a.Wall(offset))
		}
		s.Last = clock.WallTime(a.Last, offset-a.Wall(offset))
		all = append(all, s)
	}
	return all
}

func (n *Node) Health() backend.Health { return n.Mode.Health() }

func (n *Node) Activity(queues []string) backend.Activity {
	for _, r := range n.Placement.All() {
		r.Stats.Collect()
	}
	m, t := &n.Meters, n.Routes.Load()
	out := backend.Activity{Confirmed: n.published.Load(), Failed: m.Failed.Load(), Confirm: m.Confirms.Read()}
	out.Queues = make([]backend.QueueActivity, 0, len(queues))
	for _, name := range queues {
		if def, ok := t.Named(name); ok {
			out.Queues = append(out.Queues, backend.QueueActivity{Activity: m.Queues.Of(t.QueuesOf(name)), Name: def.Name, ID: def.ID})
		}
	}
	out.Total = m.Queues.Total(t)
	return out
}
