package embedded

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

var errNoHost = errtext.Errorf("%w: no node that stores the queue answers", engine.ErrNoQuorum)

// JoinMemoryPool makes the broker share its memory limit with others, until leave is called.
func (b *Broker) JoinMemoryPool(p *admit.Pool) (leave func()) { return p.Join(&b.Gate) }

func (b *Broker) Stats(ctx context.Context) (backend.Stats, error) {
	stats, _, err := backend.Within(ctx, b, func() (backend.Stats, error) { return b.readStats(), nil })
	return stats, err
}

func (b *Broker) diskStats() backend.DiskStats {
	status := b.Disk.Status()
	out := backend.DiskStats{State: string(status.State)}
	out.Fsyncs, _ = b.Disk.Fsyncs()
	if status.State.Sick() {
		out.Problem = "the disk " + status.Problem()
	}
	return out
}

func (b *Broker) readStats() backend.Stats {
	late := b.early.awaitBriefly(briefWait, b.early.replicated()...)
	now := b.Now()
	out := backend.Stats{
		Published: b.published.Load(), Unroutable: b.unroutable.Load(), Parked: b.forwarder.parked.Load(),
		Pending: int(b.Gate.Pending().Count()), Memory: b.Gate.Usage(), Schedules: b.scheduleStats(),
	}
	b.Mode.AddStats(&out, now)
	out.Disk = b.diskStats()
	if at := b.lastBackup.Load(); at != nil {
		out.LastBackup = *at
	}
	out.Clients = b.servers.Clients()
	m := &out.Memory
	m.Used = m.Waiting + m.Transient + m.IDs + m.Pending + m.Cached + m.ReadAhead
	out.Pinned = b.pinnedMemory(m)
	if b.Replicas.SeparateLogs {
		b.refreshStats(b.Routes.Load().Queues, b.Replicas.First)
	}
	out.Stale = b.Replicas.Stale(b.Replicas.First)
	t := b.Routes.Load() // after Stale, which says nothing about an earlier topology
	out.Queues = make([]backend.QueueStats, 0, t.QueueCount())
	workers := b.workerNames()
	for def := range t.AllNamed {
		if q, ok := b.namedStats(&def, now, backend.GroupsOfEach, b.Replicas.Stale); ok {
			q.Stale = q.Stale || slices.Contains(late, q.Name)
			out.JobProblems = append(out.JobProblems, takeProblems(&q, workers)...)
			out.Queues = append(out.Queues, q)
		}
	}
	out.Flows = b.flowStats(now)
	return out
}

func (b *Broker) QueueStats(ctx context.Context, queue string) (backend.QueueStats, error) {
	stats, _, err := backend.Within(ctx, b, func() (backend.QueueStats, error) {
		late := b.early.awaitBriefly(briefWait, queue)
		if stats, ok := b.readQueueStats(queue, b.Replicas.Stale); ok {
			stats.Stale = stats.Stale || len(late) > 0
			return stats, nil
		}
		if queue == model.ParkingQueue { // it always exists, so clients ask for it to find out whether a node answers
			return backend.QueueStats{Name: queue, Stale: true}, nil
		}
		return backend.QueueStats{}, engine.ErrNotFound
	})
	return stats, err
}

func (b *Broker) readQueueStats(queue string, stale staleness) (backend.QueueStats, bool) {
	def, ok := b.Routes.Load().Named(queue)
	if !ok {
		return backend.QueueStats{}, false
	}
	if b.Replicas.SeparateLogs {
		b.refreshStats(slices.Values(b.Routes.Load().QueuesOf(queue)))
	}
	stats, ok := b.namedStats(&def, b.Now(), backend.GroupsOfQueue, stale)
	dropProblems(&stats)
	return stats, ok
}

func (b *Broker) CurrentStats(ctx context.Context, queue string) (stats backend.QueueStats, _ error) {
	all, err := b.findAllAfterEarly(ctx, queue)
	if err == nil {
		err = cmp.Or(b.inParallel(ctx, len(all), func(ctx context.Context, i int) error {
			if overlay := b.Replicas.Overlay(all[i].def.ID); overlay != nil {
				_ = overlay.Flush(ctx) // after an error the overlay is closed, and has nothing to count
			}
			return all[i].replica.Flush(ctx)
		})...)
	}
	if err != nil && !errors.Is(err, engine.ErrQueueGone) {
		return stats, err
	}
	if err != nil {
		return stats, engine.ErrNotFound
	}
	stats, _, err = backend.Within(ctx, b, func() (backend.QueueStats, error) { // a proxy asks its host, which may have just gone
		read, ok := b.readQueueStats(queue, flushed)
		if !ok {
			return read, engine.ErrNotFound
		}
		return read, nil
	})
	if err != nil {
		return stats, err
	}
	if stats.Stale || slices.ContainsFunc(stats.Shards, func(s backend.QueueStats) bool { return s.Stale }) {
		return stats, errNoHost
	}
	return stats, nil
}

// staleness reports whether the figures of a replica may be out of date.
type staleness func(*replica.Replica) bool

// flushed is the staleness of replicas that have just applied a command of the caller.
func flushed(*replica.Replica) bool { return false }

// refreshStats asks other nodes about those of the queues that this one does not store. It gives the replicas of the other queues, and
// those in more, a moment to catch up.
func (b *Broker) refreshStats(queues iter.Seq[model.QueueDef], more ...*replica.Replica) {
	byReplica := map[*replica.Replica][]model.QueueID{}
	for _, r := range more {
		byReplica[r] = nil
	}
	for def := range queues {
		if r := b.Replicas.Of(def.ID); r != nil {
			byReplica[r] = append(byReplica[r], def.ID)
		}
	}
	var asking sync.WaitGroup
	for r, ids := range byReplica {
		if r.State.IsProxy() {
			asking.Go(func() { r.Stats.Refresh(ids) }) // ends after a short timeout at the latest
		} else if r.Log.Behind() && !b.Replicas.Leaderless(r) {
			asking.Go(r.Log.AwaitCurrentBriefly) // likewise
		}
	}
	asking.Wait()
}

// namedStats returns the statistics of a queue from Topology.Named, which may be sharded. They list up to that many message groups.
func (b *Broker) namedStats(def *model.QueueDef, now model.Instant, groups int, stale staleness) (backend.QueueStats, bool) {
	if !def.IsSharded() {
		return b.queueStats(def.ID, now, groups, stale)
	}
	shards := make([]backend.QueueStats, def.Shards)
	for i := range shards {
		var ok bool
		shards[i], ok = b.queueStats(def.ID+model.QueueID(i), now, groups, stale)
		if !ok {
			return backend.QueueStats{}, false
		}
	}
	return backend.QueueStats{Name: def.Name, Shards: shards}, true
}

func (b *Broker) queueStats(id model.QueueID, now model.Instant, groups int, stale staleness) (stats backend.QueueStats, ok bool) {
	r := b.Replicas.Of(id)
	if r == nil {
		return stats, false
	}
	wasStale := stale(r) // before the figures, since it says nothing about earlier ones
	if !r.Stats.Queue(id, now, groups, &stats) {
		return stats, false
	}
	stats.Stale = stats.Stale || wasStale
	stats.Flows = nil // it names flows, which not every client may see
	b.Mode.AddQueueStats(r, &stats)
	if overlay := b.Replicas.Overlay(id); overlay != nil {
		stats.Overlay = new(backend.QueueStats)
		overlay.Stats.Queue(id, now, 0, stats.Overlay)
	}
	return stats, true
}

func (b *Broker) Consumers(ctx context.Context, queue string) ([]model.ConsumerStats, error) {
	if err := b.awaitConsumers(ctx, queue); err != nil {
		return nil, err
	}
	all, _, err := backend.Within(ctx, b, func() ([]model.ConsumerStats, error) { return b.readConsumers(queue) })
	return all, err
}

// awaitConsumers returns when this node knows the queue, and the consumers of the shards that it stores. Unlike the figures of a queue, a
// list of consumers cannot say that it is stale.
func (b *Broker) awaitConsumers(ctx context.Context, queue string) error {
	if backend.IsLocalView(ctx) {
		return nil
	}
	t, err := b.CurrentTopology(ctx)
	if err == nil {
		err = b.early.await(ctx, queue)
	}
	if err != nil {
		return err
	}
	defs := t.QueuesOf(queue)
	return cmp.Or(b.inParallel(ctx, len(defs), func(ctx context.Context, i int) error {
		r := b.Replicas.Of(defs[i].ID)
		if r == nil || r.State.IsProxy() {
			return nil
		}
		if err := r.Log.AwaitCurrent(ctx); !errors.Is(err, engine.ErrQueueGone) {
			return err
		}
		return nil
	})...)
}

func (b *Broker) readConsumers(queue string) (all []model.ConsumerStats, err error) {
	for _, def := range b.Routes.Load().QueuesOf(queue) {
		var transient map[model.ConsumerID]int
		if overlay := b.Replicas.Overlay(def.ID); overlay != nil {
			transient = overlay.Consumers.UnackedByOwner(def.ID)
		}
		r := b.Replicas.Of(def.ID)
		if r == nil {
			continue
		}
		consumers, answered := r.Stats.Consumers(def.ID)
		if !answered && !b.Routes.Load().Deleted(def.ID) {
			err = cmp.Or(b.CheckOpen(), errNoHost)
		}
		for _, c := range consumers {
			c.Unacked += transient[c.ID]
			all = append(all, c)
		}
	}
	return all, err
}

func (b *Broker) scheduleStats() (all []backend.ScheduleStats) {
	states, offset := b.Replicas.First.Metadata.Schedules()
	for i := range states {
		a := &states[i]
		s := backend.ScheduleStats{Name: a.Name, Fired: a.Fired, Skipped: a.Skipped, Unroutable: a.Unroutable}
		s.NoRoute = b.noRoute(&a.Schedule)
		s.Paused = a.Paused
		s.Missed = clock.WallTime(a.Missed.At, 0)
		if !a.DueInPause() {
			s.Waiting = b.scheduler.blockedBy(a)
			s.Held = b.scheduler.wait.holds(a)
		}
		if a.Due <= a.Resumed { // the scheduler has not computed it yet; this may read a time zone file
			if tt, bad := cron.New(a.Schedule, a.Since); bad == nil {
				a.Due = cron.Decide(a, &tt, a.Resumed).Next
			}
		}
		if a.Due != 0 && a.Due != model.Never && !a.Paused {
			s.Next = clock.WallTime(a.Due, offset-a.Wall(offset))
		}
		s.Last = clock.WallTime(a.Last, offset-a.Wall(offset))
		all = append(all, s)
	}
	return all
}

func (b *Broker) Health() backend.Health { return b.Mode.Health() }

func (b *Broker) Activity(_ context.Context, queues []string) (backend.Activity, error) {
	b.early.awaitBriefly(briefWait, queues...)
	for _, r := range b.Replicas.All() {
		r.Stats.Collect()
	}
	m, t := &b.Meters, b.Routes.Load()
	out := backend.Activity{Confirmed: b.published.Load(), Failed: m.Failed.Load(), Confirm: m.Confirms.Read()}
	out.Queues = make([]backend.QueueActivity, 0, len(queues))
	for _, name := range queues {
		if def, ok := t.Named(name); ok {
			out.Queues = append(out.Queues, backend.QueueActivity{Activity: m.Queues.Of(t.QueuesOf(name)), Name: def.Name, ID: def.ID})
		}
	}
	out.Total = m.Queues.Total(t)
	return out, nil
}

func (b *Broker) CutOff() bool { return b.Mode.Joining() }

// LacksQuorum reports whether calls for a queue wait for a majority, as far as this node can tell without asking. See backend.Explain.
func (b *Broker) LacksQuorum(queue string) bool {
	leaderless := func(def model.QueueDef) bool {
		r := b.Replicas.Of(def.ID)
		return r != nil && b.Replicas.Leaderless(r)
	}
	return b.CutOff() || b.Replicas.Leaderless(b.Replicas.First) || slices.ContainsFunc(b.Routes.Load().QueuesOf(queue), leaderless)
}
