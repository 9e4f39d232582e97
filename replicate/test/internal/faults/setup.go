//go:build linux

package faults

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// traits are what a run has, and what a fault or a set-up needs.
type traits uint

const (
	virtual   traits = 1 << iota // it takes place in a bubble
	real                         // it has real processes
	cluster                      // its brokers are nodes,
	fixed                        // with Config.Members,
	joined                       // or with Config.Join,
	placed                       // and store only some of the queues,
	zones                        // in three zones
	clients                      // it has clients of package remote on the network
	network                      // it has several machines
	lowMemory                    // the memory limit is the lowest possible
	powerCuts                    // its checkers can bear a power cut
	flows                        // it runs flows
	sessions                     // it has clients, or a shared directory
	balanced                     // its clients go through a TCP balancer
	expiring                     // their tokens expire
	users                        // it has the queues for the faults of users' own code
	loops                        // its processes run plain Subscribe loops
	flowless                     // it runs no flows, whose journal needs file descriptors
	transient                    // it has broadcasts, replies and transient messages
)

func (t traits) has(needs traits) bool { return t&needs == needs }

type setUp struct {
	name             string
	needs, traits    traits
	role             history.Role // of the brokers
	brokers, clients int
}

const placedCluster = cluster | network | joined | placed

var setUps = []setUp{
	{name: "single", role: app.Single, brokers: 1},
	{name: "shared", role: app.Shared, brokers: 3, needs: real}, // a Unix socket cannot be simulated
	{name: "server", role: app.Single, brokers: 1, clients: 2, traits: network},
	{name: "fixed", role: app.Node, brokers: 3, clients: 1, traits: cluster | network | fixed},
	{name: "everywhere", role: app.Node, brokers: 4, traits: cluster | network | joined},
	{name: "three", role: app.Node, brokers: 3, clients: 1, traits: placedCluster},
	{name: "balanced", role: app.Node, brokers: 3, clients: 2, traits: placedCluster | balanced},
	{name: "five", role: app.Node, brokers: 5, clients: 1, traits: placedCluster | zones},
	{name: "seven", role: app.Node, brokers: 7, traits: placedCluster | zones},
}

func findSetUp(name string) (setUp, bool) {
	i := slices.IndexFunc(setUps, func(s setUp) bool { return s.name == name })
	if i < 0 {
		return setUp{}, false
	}
	return setUps[i], true
}

// traitsIn returns the traits of a set-up in a world, without those that are drawn.
func (s setUp) traitsIn(realWorld bool) traits {
	t := s.traits | virtual
	if realWorld {
		t = s.traits | real
	}
	if s.clients > 0 {
		t |= clients
	}
	if s.clients > 0 || s.role == app.Shared {
		t |= sessions
	}
	return t
}

const (
	domain   = ".bourse.test"
	joinName = "app" + domain

	// The shipped timers.
	lease        = history.Lease
	replaceAfter = 10 * time.Minute

	lowestMemoryLimit = 8 << 20
	graphsPerFault    = 2
)

func serverName(i int) string { return fmt.Sprint("server", i, domain) }

// nodeNames are the host names that a fixed member can have. It starts with the first.
func nodeNames(node uint64) []string {
	return []string{fmt.Sprint("node", node, domain), fmt.Sprint("moved", node, domain), fmt.Sprint("double", node, domain)}
}

func raftAddress(host string) string { return fmt.Sprint(host, ":", app.RaftPort) }

func pick[T any](r *run, choices ...T) T { return choices[r.random.IntN(len(choices))] }

// oneIn returns true once in n times.
func (r *run) oneIn(n int) bool { return r.random.IntN(n) == 0 }

// drawPlan draws the workloads of a run.
func (r *run) drawPlan() {
	often := func() bool { return r.oneIn(2) || r.Full }
	p := app.Plan{Seed: r.Seed, Placed: r.has(placed), Slots: r.setUp.brokers + r.setUp.clients}
	if r.setUp.name == "server" {
		p.Slots = r.setUp.clients
	}
	if r.setUp.role != app.Shared {
		for i := range r.setUp.brokers {
			p.Servers = append(p.Servers, serverName(i))
		}
	}
	for i := range 2 + r.random.IntN(2) {
		p.Queues = append(p.Queues, r.drawQueue(i))
	}
	p.Streams = often()
	p.Rounds = often()
	p.AMQP = often() && len(p.Servers) > 0
	if often() {
		p.MemoryLimit = lowestMemoryLimit
		r.traits |= lowMemory
	}
	if often() && !r.NoFlows {
		p.Graphs = graphsPerFault * max(r.Faults, 1)
		p.FlowDir = filepath.Join(r.Dir, "flows")
		must(os.Mkdir(p.FlowDir, 0o700))
		r.traits |= flows
	} else {
		r.traits |= flowless
	}
	// A single process may number two deliveries alike after a power cut, which the oracle of flows takes for a second release.
	if r.has(cluster) || p.Graphs == 0 {
		r.traits |= powerCuts
	}
	r.churns = r.has(zones) && often()
	if often() {
		p.DelayTTL = pick(r, time.Second, 4*time.Second)
	}
	p.Stubborn = often()
	p.Durable = r.drawDurableJobs()
	p.Tenants = r.Tenants
	p.Users = r.Users
	if p.Users {
		r.traits |= users
	}
	p.Timed = r.has(sessions)
	p.Balanced = r.has(balanced)
	if often() && r.has(clients) {
		p.TokenLife = pick(r, shortestTokenLife, 2*shortestTokenLife)
		r.traits |= expiring
	}
	p.LetterBursts = r.has(cluster) && (r.Seed%3 != 0 || r.Full)
	p.BusyCommands = int(r.Seed % 2) // The load of a run is too light for rounds by default.
	r.plan = p
	r.planLoops()
	r.drawTransient()
}

// planLoops adds the plain Subscribe loops if the spec allows them.
func (r *run) planLoops() {
	if r.Loops {
		r.plan.Loops = r.drawLoops()
		r.traits |= loops
	}
}

// drawOffsite gives a bucket to four of seven single processes in a bubble, and Wait to half of those. A bucket would make up for a planted
// bug of the disk.
func (r *run) drawOffsite() {
	if !r.has(virtual) || r.setUp.role != app.Single || r.IgnoreSync || r.EarlySync {
		return
	}
	r.plan.Offsite = r.Seed%7 >= 3
	r.plan.Wait = r.Seed%7 >= 5
}

// drawDurableJobs draws that workload, and the settings of its queue. It has random numbers of its own, so that it does not change the
// faults of a seed.
func (r *run) drawDurableJobs() app.DurableJobs {
	others := r.random
	defer func() { r.random = others }()
	r.random = rand.New(rand.NewPCG(r.Seed, math.MaxUint64))
	if !r.oneIn(2) && !r.Full && r.Submitters == 0 {
		return app.DurableJobs{}
	}
	q := bourse.Queue{
		Name:        app.DurableQueue,
		Status:      bourse.StatusMemory{Window: bourse.MaxStatusWindow}, // a dead letter must be known after days of downtime
		DeadLetter:  bourse.DeadLetter{RoutingKey: app.DurableDead},
		AckDeadline: pick(r, bourse.MaxAckDeadline, 5*time.Second),
		MaxRetries:  pick(r, bourse.NoLimit, 1, 3),
		Shards:      pick(r, 0, 0, 2),
		Concurrency: pick(r, 0, 0, 8),
		Retry:       pick(r, bourse.Backoff{}, bourse.Backoff{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond, Jitter: 0.2}),
	}
	if r.has(placed) {
		q.Replicas = pick(r, 0, 1, 3) // with one, most nodes are proxies
	}
	q.History = pick(r, bourse.History{}, bourse.JobQueue("").History, bourse.History{Window: time.Minute, MaxBytes: 64 << 10})
	return app.DurableJobs{Queue: q, Submitters: max(r.Submitters, 1)}
}

// groupMaxMessages limits each message group of a drawn queue that has limits.
const groupMaxMessages = 20

// drawQueue draws the settings of a queue. Whatever dies in it goes to the queue app.DeadLetters, so that every message is accounted for.
func (r *run) drawQueue(number int) app.Queue {
	q := app.Queue{Method: pick(r, app.Enqueue, app.Async, app.Batch), Work: r.oneIn(2), Fails: r.oneIn(2), Groups: r.oneIn(4)}
	q.Queue = bourse.Queue{
		Name:        fmt.Sprint(app.DrawnPrefix, number),
		AckDeadline: bourse.MaxAckDeadline,
		DeadLetter:  bourse.DeadLetter{RoutingKey: app.DeadLetters},
		MaxRetries:  pick(r, bourse.NoLimit, 1, 3),
		Priorities:  pick(r, 1, 3),
		Shards:      pick(r, 0, 0, 0, 2),
		TTL:         pick(r, 0, 0, time.Second, 4*time.Second, time.Minute),
		Retry:       pick(r, bourse.Backoff{}, bourse.Backoff{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond, Jitter: 0.2}),
		Dedup:       pick(r, bourse.Dedup{}, bourse.Dedup{Window: bourse.MaxDedupWindow}),
		Status:      pick(r, bourse.StatusMemory{}, bourse.StatusMemory{}, bourse.StatusMemory{Window: time.Minute}),
	}
	q.Delay = pick(r, 0, 0, 0, 2*time.Second)
	switch r.random.IntN(8) {
	case 0:
		q.SingleActiveConsumer = true
	case 1:
		q.Concurrency = 8
	case 2:
		q.Rate = bourse.Rate{Deliveries: 200}
	case 3, 4, 5:
		q.Slow = !q.Groups
	}
	if r.oneIn(3) {
		q.MaxMessages = 100
		q.Overflow = pick(r, bourse.RejectPublish, bourse.Block, bourse.DeadLetterHead)
		q.StrictLimits = q.Overflow != bourse.Block && number%2 == 0
		if q.Groups {
			q.GroupMaxMessages = groupMaxMessages
		}
	}
	// The target exists, so a node whose topology lags must not take a dead letter for unroutable.
	q.DeadLetter.DiscardUnroutable = number%2 == 1
	if q.Priorities > 1 && number%2 == 1 {
		q.Priorities = 2
		q.QuorumPriorities = true
	}
	// Enqueue bypasses exchanges. A publisher that repeats its calls needs the answer of the queue, and a held message waits longer for a
	// full queue than the checks allow.
	q.Held = q.Method != app.Enqueue && q.Dedup.Window == 0 && q.MaxMessages == 0 && (q.Delay > 0 || number == 1)
	if q.Held {
		q.Delay = 2 * time.Second
	}
	// This is never due, since it would rightly delete the backlog. The queue app.DelayQueue does expire.
	if q.Shards == 0 && r.oneIn(3) {
		q.Expires = bourse.MaxDelay
	}
	if r.has(placed) {
		q.Replicas = pick(r, 0, 1, 3, 5)
		if q.Replicas > r.setUp.brokers || number == 0 && (r.Full || r.OnlyCopy) {
			q.Replicas = 1
		}
	}
	return q
}

// provide prepares the members of the set-up.
func (r *run) provide() {
	r.voters = min(3, r.setUp.brokers)
	if r.has(zones) && r.oneIn(2) {
		r.voters = 5
	}
	for i := range r.setUp.brokers {
		m := r.addMember(r.setUp.role)
		m.serverName = serverName(i)
		switch {
		case r.has(joined):
			r.configureJoin(m, i)
		case r.has(fixed):
			r.configureFixed(m, uint64(i+1))
		case m.args.Role == app.Shared:
			m.volume = r.members[0].volume
		}
	}
	for range r.setUp.clients {
		r.addMember(app.Client)
	}
	for slot, m := range r.members[len(r.members)-r.plan.Slots:] {
		m.slot = slot
	}
	r.publishNames()
}

// nodeConfig mostly has few groups, since heartbeats cost most of the CPU time. The load is light, so snapshots must come early.
func (r *run) nodeConfig() replicate.Config {
	c := replicate.Config{Groups: 3, SnapshotBytes: 1 << 20, Secret: app.Secret}
	switch {
	case r.Seed%7 == 0:
		c.Groups = 32
	case r.Seed%7 < 4:
		c.Groups = 0
	case r.has(placed):
		c.Groups = 4
	}
	return c
}

func (r *run) configureJoin(m *member, number int) {
	c := r.nodeConfig()
	c.Join = []string{raftAddress(joinName)}
	c.Expect = r.voters
	c.ReplaceAfter = r.ReplaceAfter
	c.Listen = raftAddress(m.args.IP.String())
	c.Replicas = replicate.EveryNode
	switch {
	case r.setUp.name == "seven" && c.Groups == 0:
		c.Replicas = 0 // An application's default: the queues live on the voters, and the spares are proxies.
	case r.has(placed):
		c.Replicas = 3
	}
	if r.has(zones) {
		c.Zone = []string{"a", "b", "c"}[number%3]
	}
	m.args.Config = c
}

// configureFixed gives a cluster certificates, a secret, or both.
func (r *run) configureFixed(m *member, node uint64) {
	c := r.nodeConfig()
	c.NodeID = node
	c.Members = map[uint64]string{}
	for id := range uint64(r.setUp.brokers) {
		c.Members[id+1] = raftAddress(nodeNames(id + 1)[0])
	}
	c.RaftAddress = c.Members[node]
	if r.Seed%3 != 0 {
		r.authority.certify(&c, r.Data)
	}
	if r.Seed%3 == 1 {
		c.Secret = ""
	}
	m.args.Config = c
}

// publishNames points the host names to the machines that the members have now.
func (r *run) publishNames() {
	var nodes []netip.Addr
	for _, m := range r.brokers() {
		nodes = append(nodes, m.args.IP)
		if m.serverName != "" {
			r.world.SetName(m.serverName, m.args.IP)
		}
		if r.has(fixed) {
			r.world.SetName(m.hostName(), m.args.IP)
		}
	}
	r.world.SetName(joinName, nodes...)
}
