package app

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Plan says what all processes of a run do.
type Plan struct {
	Seed        uint64
	Slots       int      // the processes with workloads; see Mode.Slot
	Servers     []string // their host names, if brokers are served
	Placed      bool     // replicas can move
	MemoryLimit int64

	Offsite bool // a single process uploads its log to Env.Bucket
	Wait    bool // and its confirms wait for that

	KeptLogBytes int64 // see seam.Seams
	BusyCommands int   // likewise

	Queues  []Queue       // with drawn settings
	Streams bool          // transactions, fan-out and batches to queues that are read only at the end
	Rounds  bool          // declarations, bindings and a schedule
	AMQP    bool          // AMQP clients
	Graphs  int           // flows
	FlowDir string        // for their journal
	Pace    time.Duration // between two calls of a publisher; default: the load of a run does not grow with its processes

	DelayTTL time.Duration // of the queue DelayQueue; 0 if there is none
	Stubborn bool          // the handler of the long job goes on for a while after its context has ended

	NoAMQPBacklog bool          // AMQP clients publish only to the queue that they consume
	ArchiveTTL    time.Duration // of the queue Archive; 0 if it keeps all

	Durable DurableJobs
	Loops   Loops
	Tenants bool // message groups that are paused and have limits, and the records of jobs
	Users   bool // the queues for the faults of users' own code

	LetterBursts bool // bursts of dead letters and their replays

	Transient bool // broadcasts, replies and transient messages
	AllFast   bool // all nodes have Config.FastTransient
	AMQPInbox bool // an AMQP client reads the broadcasts too

	Timed     bool          // timed jobs
	Balanced  bool          // clients reach the servers through a balancer
	TokenLife time.Duration // of the tokens of clients; 0 if they do not expire

	Measures  bool // nothing runs but the orders of measure.go
	BodyBytes int  // of their messages
	Service   bool // nothing runs but the workload of service.go
}

// Queue is a queue with drawn settings, and how it is used.
type Queue struct {
	bourse.Queue
	Method Method
	Delay  time.Duration // of each message
	Held   bool          // the exchange HoldingExchange delays its messages, and Message.Delay does not
	Groups bool          // its messages have a GroupID
	Work   bool          // it is consumed by Work, and otherwise by subscriptions
	Slow   bool          // one of those always holds a message
	Fails  bool          // consumers nack and reject some messages
}

// The queues with fixed settings.
const (
	DeadLetters = "dead" // of all drawn queues
	Backlog     = "backlog"
	Poison      = "poison"
	PoisonDead  = "poison-dead"

	// HoldingExchange is a Delayed exchange, see Queue.Held.
	HoldingExchange = "holding"

	// PoisonRetries is the retry limit of the queue Poison.
	PoisonRetries = 3

	kept, pairs, copies, spread = "kept", "pairs", "copies", "spread"
	jobs, results               = "jobs", "results"
	amqpWork, amqpKept          = "amqp", "amqp-kept"
	fanOut                      = "fan"
	spreadShards                = 2
)

// HeldQueue returns the queue with the long job of a slot.
func HeldQueue(slot int) string { return fmt.Sprint("held", slot) }

// lasting returns a queue in which only a nack, or the end of a consumer, requeues a message.
func lasting(name, atomicSet string) bourse.Queue {
	return bourse.Queue{Name: name, AtomicSet: atomicSet, MaxRetries: bourse.NoLimit, AckDeadline: bourse.MaxAckDeadline}
}

func (p *Plan) declarations() []bourse.Declaration {
	backlog := lasting(Backlog, "")
	backlog.Dedup.UntilDone = true // this and the status make each message take more memory
	backlog.Status.Window = time.Second
	all := []bourse.Declaration{
		lasting(DeadLetters, ""), backlog, bourse.Queue{Name: PoisonDead},
		bourse.Queue{Name: Poison, MaxRetries: PoisonRetries, DeadLetter: bourse.DeadLetter{RoutingKey: PoisonDead}},
	}
	for _, q := range p.Queues {
		all = append(all, q.Queue)
	}
	for _, q := range p.Loops.queues() {
		all = append(all, q)
	}
	if p.Holds() {
		all = append(all, bourse.Exchange{Name: HoldingExchange, Delayed: true})
	}
	for _, q := range p.Queues {
		if q.Held {
			all = append(all, bourse.Binding{Exchange: HoldingExchange, Queue: q.Name, Key: q.Name})
		}
	}
	for slot := range p.Slots {
		held := lasting(HeldQueue(slot), "")
		held.Dedup.UntilDone = true
		all = append(all, held)
	}
	if p.Streams {
		all = append(all,
			lasting(kept, "one"), lasting(pairs, "one"), lasting(copies, ""), bourse.Queue{Name: spread, Shards: spreadShards},
			lasting(jobs, "two"), lasting(results, "two"), bourse.Exchange{Name: fanOut, Kind: bourse.Fanout})
		for _, queue := range fanOutQueues {
			all = append(all, bourse.Binding{Exchange: fanOut, Queue: queue})
		}
	}
	if p.Tenants {
		tenants := lasting(tenantQueue, "")
		tenants.Shards = 2
		recorded := lasting(recordQueue, "")
		recorded.History.Window = bourse.MaxDelay
		all = append(all, tenants, recorded)
	}
	if p.Users {
		all = append(all, p.userQueues()...)
	}
	if p.Transient {
		all = append(all, p.transientDeclarations()...)
	}
	if p.Timed {
		all = append(all, lasting(TimedQueue, ""))
	}
	if p.AMQP {
		all = append(all, lasting(amqpWork, ""), lasting(amqpKept, ""))
	}
	if p.Rounds {
		all = append(all, roundDeclarations...)
	}
	if p.LetterBursts {
		all = append(all, letterBurstDeclarations()...)
	}
	if p.Graphs > 0 {
		all = append(all, stepQueues()...)
	}
	if p.Durable.Queue.Name != "" {
		all = append(all, p.Durable.Queue, lasting(DurableDead, ""))
	}
	return all
}

// Holds reports whether the run has the exchange HoldingExchange.
func (p *Plan) Holds() bool {
	return slices.ContainsFunc(p.Queues, func(q Queue) bool { return q.Held })
}

var fanOutQueues = []string{kept, copies, jobs}

// Consumed reports whether consumers take the messages of a queue all the time.
func (p *Plan) Consumed(queue string) bool {
	fixed := []string{jobs, amqpWork, DeadLetters, DelayQueue, QuickLoop, requests}
	return slices.Contains(fixed, queue) || strings.HasPrefix(queue, DrawnPrefix)
}

// DrawnPrefix begins the names of Plan.Queues.
const DrawnPrefix = "drawn"

// unconsumed returns the queues that are read only at the end, so that no early delivery hides a loss, with their numbers of shards.
func (p *Plan) unconsumed() map[string]int {
	all := map[string]int{}
	if p.Streams {
		all = map[string]int{kept: 0, pairs: 0, copies: 0, results: 0, spread: spreadShards}
	}
	if p.AMQP {
		all[amqpKept] = 0
	}
	return all
}

// Rules returns what the checker needs to know about the queues whose deliveries are traced.
func (p *Plan) Rules() map[string]history.QueueRules {
	unlimited := history.QueueRules{MaxRetries: bourse.NoLimit}
	all := map[string]history.QueueRules{
		DelayQueue: {DeadLetters: DeadLetters}, DeadLetters: unlimited, TimedQueue: unlimited, jobs: unlimited, requests: unlimited,
		UserJobs:     {MaxRetries: bourse.NoLimit, Backoff: true},
		DurableQueue: {MaxRetries: bourse.NoLimit, Backoff: p.Durable.Queue.Retry.Min > 0},
	}
	for _, q := range p.Queues {
		all[q.Name] = history.QueueRules{DeadLetters: DeadLetters, MaxRetries: q.MaxRetries, Delay: q.Delay, Backoff: q.Retry.Min > 0}
	}
	for _, q := range p.Loops.queues() {
		all[q.Name] = history.QueueRules{DeadLetters: DeadLetters, MaxRetries: max(q.MaxRetries, 0), Faultless: true} // NoRetry is negative
	}
	for slot := range p.Slots {
		all[HeldQueue(slot)] = history.QueueRules{MaxRetries: bourse.NoLimit, Faultless: true}
	}
	return all
}

// draws returns random numbers that follow from the name of a message.
func draws(name string) *rand.ChaCha8 { return rand.NewChaCha8(sha256.Sum256([]byte(name))) }

// bodyOf returns the name, a line break, and bytes that cannot be compressed. Most bodies are small, and a few take several frames.
func bodyOf(name string) []byte {
	random := draws(name)
	size := random.Uint64() % 500
	if random.Uint64()%64 == 0 && !strings.Contains(name, SlowLoop) { // that queue has a standing backlog
		size = random.Uint64() % 200_000
	}
	if isTimed(name) && random.Uint64()%largeTimedOneIn == 0 {
		size = largeTimedBytes
	}
	return sizedBody(name, int(size))
}

func sizedBody(name string, size int) []byte {
	body := make([]byte, len(name)+1+size)
	copy(body, name+"\n")
	_, _ = draws(name).Read(body[len(name)+1:]) // it never fails
	return body
}

// nameOf returns the name of the message with a body, which it checks.
func (a *app) nameOf(queue string, body []byte) string {
	line, rest, _ := bytes.Cut(body, []byte("\n"))
	name := string(line)
	want := sizedBody(name, len(rest))
	if queue != Backlog {
		want = bodyOf(name)
	}
	if !bytes.Equal(body, want) {
		a.wrongf("I2 %s has a body that nobody has published: %.40q", queue, body)
	}
	return name
}
