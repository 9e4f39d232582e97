//go:build linux

package faults

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// fault is a kind of fault. run returns when the cause is gone and all members run.
type fault struct {
	name  string
	needs traits
	run   func(*run)

	alone    bool // no trouble comes on top
	destroys bool // its victims may lose their data
	refuses  bool // calls of clients may fail
	squeezes bool // it takes disk space or memory
}

var faults = []fault{
	{name: "kill", run: (*run).killOne},
	{name: "kill a leader", needs: cluster, run: (*run).killLeader},
	{name: "kill all", run: (*run).killAll},
	{name: "stop", run: (*run).stopOne},
	{name: "stop a server", needs: clients, run: (*run).stopServer},
	{name: "rolling restart", needs: cluster, run: (*run).restartInTurn},
	{name: "downtime", run: (*run).downtime},
	{name: "power cut", needs: powerCuts, run: (*run).cutPowerOfOne},
	{name: "power cut of all", needs: powerCuts | cluster, run: (*run).cutPowerOfAll},
	{name: "power cut on slow disks", needs: virtual | powerCuts, run: (*run).cutPowerOnSlowDisks},
	{name: "no majority", needs: cluster, run: (*run).loseMajority},
	{name: "stop all nodes", needs: loops | cluster, run: (*run).stopAllNodes},
	{name: "restart a majority", needs: loops | cluster, run: (*run).restartMajority},
	{name: "stopped queue", needs: placed, run: (*run).stopQueue},
	{name: "revive", needs: zones, run: (*run).revive},
	{name: "kill a zone", needs: zones, run: (*run).killZone},
	{name: "pause", needs: real, run: (*run).pause, alone: true},
	{name: "pause a client", needs: real | clients, run: (*run).pauseClient, alone: true},
	{name: "absent owner", needs: transient, run: (*run).loseOwner, alone: true},
	{name: "clock", run: (*run).stepClock},
	{name: "poison", run: (*run).poison, alone: true},
	{name: "open batch", needs: virtual | flows, run: (*run).holdBatchOpen},
	{name: "stuck batch", needs: lowMemory | flows, run: (*run).stickBatch, squeezes: true},
	{name: "wide fan-out", run: (*run).fanOutWidely, alone: true},

	{name: "killing job", needs: users, run: (*run).killingJob, alone: true},
	{name: "bad release", needs: users, run: (*run).badRelease, alone: true},
	{name: "bad release and killing job", needs: users, run: (*run).badReleaseAndKillingJob, alone: true},
	{name: "hanging job", needs: users, run: (*run).hangingJob, alone: true},
	{name: "failing jobs", needs: users, run: (*run).failingJobs, alone: true},
	{name: "unknown kind", needs: users, run: (*run).unknownKind, alone: true},
	{name: "broken worker", needs: users, run: (*run).brokenWorker, alone: true},
	{name: "healthy jobs", needs: users, run: (*run).healthyJobs, alone: true},

	{name: "deploy", needs: sessions, run: (*run).deploy, alone: true},
	{name: "lost client", needs: clients, run: (*run).loseClient, alone: true},
	{name: "slow link", needs: clients, run: (*run).slowLink, alone: true},
	{name: "expired tokens", needs: expiring, run: (*run).expireTokens, alone: true, refuses: true},
	{name: "awaited queue", needs: sessions, run: (*run).declareAndDelete},

	{name: "cut", needs: network, run: (*run).cutOne},
	{name: "cut a client", needs: clients, run: (*run).cutClient},
	{name: "cut a zone", needs: zones, run: (*run).cutZone},
	{name: "node without peers", needs: cluster | clients, run: (*run).cutFromPeers},
	{name: "one way", needs: cluster, run: (*run).cutOneWay},
	{name: "partition", needs: cluster, run: (*run).partition},
	{name: "refused by a leader", needs: cluster, run: (*run).refuseFollower, alone: true},
	{name: "broken links", needs: cluster, run: (*run).breakLinks},
	{name: "large packets", needs: cluster, run: (*run).dropLargePackets},
	{name: "lost connections", needs: cluster, run: (*run).loseConnections},
	{name: "unplug", needs: real | network, run: (*run).unplug},
	{name: "reset", needs: virtual | network, run: (*run).resetConnections},
	{name: "slow network", needs: virtual | network, run: (*run).slowNetwork},
	{name: "broken connection", needs: clients, run: (*run).breakConnection},
	{name: "silent connection", needs: clients, run: (*run).silenceConnection},

	{name: "slow disk", needs: real, run: (*run).slowDisk, alone: true},
	{name: "wrong clocks", needs: cluster, run: (*run).wrongClocks, alone: true},
	{name: "read errors", needs: cluster, run: (*run).readErrors, alone: true},
	{name: "flipped bit", needs: cluster, run: (*run).flipBit, alone: true},
	{name: "slow fsyncs", needs: cluster, run: (*run).slowFsyncs, alone: true},
	{name: "hung disk", needs: cluster, run: (*run).hungDisk, alone: true},
	{name: "full disk", needs: cluster, run: (*run).fillOneDisk, refuses: true, squeezes: true},
	{name: "all disks full", run: (*run).fillAllDisks, refuses: true, squeezes: true},
	{name: "backlog", run: (*run).fillDisksWithBacklog, refuses: true, squeezes: true},
	{name: "no descriptors", needs: loops | flowless, run: (*run).takeDescriptors, alone: true, refuses: true},
	{name: "no inodes", needs: loops, run: (*run).takeInodes, alone: true, refuses: true, squeezes: true},
	{name: "memory limit", needs: lowMemory, run: (*run).fillMemory, squeezes: true},
	{name: "compact", run: (*run).compact},

	{name: "wiped", needs: cluster, run: (*run).wipe, destroys: true},
	{name: "corrupt", needs: cluster, run: (*run).corrupt, destroys: true},
	{name: "restored", needs: cluster, run: (*run).restoreStopped, destroys: true},
	{name: "restored from a running node", needs: cluster, run: (*run).restoreRunning, destroys: true},
	{name: "wiped witness", needs: fixed, run: (*run).wipeWitness, destroys: true},
	{name: "replaced", needs: fixed, run: (*run).replaceData, destroys: true},
	{name: "lose a zone", needs: zones, run: (*run).loseZone, destroys: true},
	{name: "new host name", needs: real | cluster, run: (*run).newHostName},
	{name: "new IP", needs: cluster, run: (*run).newIP},
	{name: "new address", needs: fixed, run: (*run).newAddress},
	{name: "wrong cluster", needs: fixed, run: (*run).wrongCluster},
	{name: "wrong members", needs: fixed, run: (*run).wrongMembers},
	{name: "wrong certificate", needs: fixed, run: (*run).wrongCertificate},
	{name: "wrong secret", needs: fixed, run: (*run).wrongSecret},
	{name: "duplicate id", needs: fixed, run: (*run).duplicateID, alone: true},
	{name: "clone", needs: fixed, run: (*run).clone, alone: true},

	{name: "leave", needs: joined, run: (*run).replaceByLeaving},
	{name: "evict", needs: joined, run: (*run).replaceByEviction},
	{name: "remove a dead node", needs: joined, run: (*run).replaceDead},
	{name: "demote", needs: joined, run: (*run).demoteVoters},
	{name: "cancelled removal", needs: joined, run: (*run).cancelRemoval},
	{name: "grow and shrink", needs: joined, run: (*run).growAndShrink},
}

func faultNamed(name string) fault {
	return faults[slices.IndexFunc(faults, func(f fault) bool { return f.name == name })]
}

// trouble is what happens on top of a fault, at its most delicate moment.
type trouble string

const (
	noTrouble  trouble = ""
	killVictim trouble = "kill the victim"
	killAny    trouble = "kill any"
	killEvery  trouble = "kill all"
	cutAny     trouble = "cut any"
)

var troubles = []trouble{noTrouble, noTrouble, noTrouble, noTrouble, killVictim, killAny, killEvery, cutAny}

// disturb carries out the trouble of the episode, unless that was done. By default it hits the recovery, most of whose steps come early.
func (r *run) disturb() {
	e := &r.current
	trouble := e.trouble
	e.trouble = noTrouble
	if trouble == noTrouble || len(r.running()) == 0 {
		return
	}
	r.wait(r.draw(2 * time.Second >> r.random.IntN(5)))
	r.sayf("trouble: %s", trouble)
	victims := []*member{pick(r, r.running()...)}
	switch {
	case trouble == cutAny && r.has(network):
		restore := r.cutOff(victims, r.running())
		r.wait(r.draw(5 * time.Second))
		restore()
		return
	case trouble == killVictim:
		victims = filter(e.victims, func(m *member) bool { return !m.down })
	case trouble == killEvery:
		victims = r.running()
	}
	r.kill(victims...)
	r.startShuffled(victims)
}

// drawDuration returns how long a fault lasts: mostly a moment, and up to three leases.
func (r *run) drawDuration() time.Duration {
	if r.Duration > 0 {
		return r.Duration
	}
	return r.draw(pick(r, time.Second, 3*time.Second, lease, 3*lease))
}

// replaceAfter returns Config.ReplaceAfter.
func (r *run) replaceAfter() time.Duration { return cmp.Or(r.ReplaceAfter, replaceAfter) }

// outlastsOneIn makes one fault in 200 outlast Config.ReplaceAfter, since only a fifth of them draw an outage.
const outlastsOneIn = 40

// drawOutage is drawDuration for the time that members are down or cut off. In virtual time it may outlast Config.ReplaceAfter.
func (r *run) drawOutage() time.Duration {
	d := r.drawDuration()
	if r.oneIn(outlastsOneIn) && r.has(virtual|joined) && r.Duration == 0 {
		return replaceAfter + 3*lease + d
	}
	return d
}

// last waits for the duration of a fault. In the middle of a long fault it lowers the load, since all timeouts have passed by then and the
// recovery is still far away.
func (r *run) last(d time.Duration) {
	r.sayf("it lasts %v", d)
	r.mayOutlast(d)
	if calm := d - 4*lease; calm > 0 {
		r.wait(3 * lease)
		r.setMode(func(m *app.Mode) { m.Calm = true })
		r.wait(calm)
		r.setMode(func(m *app.Mode) { m.Calm = false })
		d = lease
	}
	r.wait(d)
}

// mayOutlast notes whether a fault lasts so long that its victims may be replaced.
func (r *run) mayOutlast(d time.Duration) {
	if d >= r.replaceAfter() && r.has(joined) && len(r.running()) > 0 {
		r.current.outlasted = true
	}
}

// voterNodes returns the voters of the metadata group before the episode.
func (r *run) voterNodes() []*member {
	return r.nodes(r.current.statuses[r.brokers()[0]].Inside.Groups[0].Voters...)
}

// anyMember returns a broker or a client.
func (r *run) anyMember() *member { return pick(r, r.members...) }

func (r *run) anyClient() *member { return pick(r, r.clients()...) }

// anyBroker returns a random broker. It prefers leaders, and the source and the target of a move.
func (r *run) anyBroker() *member {
	moves := r.current.stats.Cluster.Moves
	switch draw := r.random.IntN(4); {
	case r.has(cluster) && draw == 0:
		return r.anyLeader()
	case len(moves) > 0 && draw == 1:
		move := pick(r, moves...)
		return r.nodeOrAny(pick(r, move.From, move.To))
	}
	return pick(r, r.brokers()...)
}

// anyLeader returns the leader of the metadata group, of the parking queue, which holds the flows, or of another queue.
func (r *run) anyLeader() *member {
	stats := r.current.stats
	return r.nodeOrAny(pick(r, stats.Cluster.Leader, r.queueStats(bourse.ParkingQueue).Leader, r.anyDrawnQueue().Leader))
}

// anyDrawnQueue returns a queue or a shard as it was before the episode.
func (r *run) anyDrawnQueue() bourse.QueueStats { return r.queueStats(pick(r, r.plan.Queues...).Name) }

func (r *run) queueStats(name string) bourse.QueueStats {
	queues := r.current.stats.Queues
	q := queues[slices.IndexFunc(queues, func(q bourse.QueueStats) bool { return q.Name == name })]
	if len(q.Shards) > 0 {
		return pick(r, q.Shards...)
	}
	return q
}

// nodes returns the members that had these ids before the episode.
func (r *run) nodes(ids ...uint64) []*member {
	return filter(r.brokers(), func(m *member) bool {
		status := r.current.statuses[m]
		return status != nil && slices.Contains(ids, status.Node)
	})
}

func (r *run) nodeOrAny(id uint64) *member {
	return append(r.nodes(id), pick(r, r.brokers()...))[0]
}

// some returns n of the members.
func (r *run) some(n int, members []*member) (drawn []*member) {
	for _, i := range r.random.Perm(len(members))[:n] {
		drawn = append(drawn, members[i])
	}
	return drawn
}

func (r *run) anyZone() []*member {
	zone := pick(r, r.brokers()...).args.Config.Zone
	return filter(r.brokers(), func(m *member) bool { return m.args.Config.Zone == zone })
}
