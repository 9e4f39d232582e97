package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

const (
	// chunkBytes limits the messages of one PublishAtomic. They form one log record, which is read whole for each delivery.
	chunkBytes = 64 << 10
	// publishTimeout limits one call of the broker.
	publishTimeout = 5 * time.Second
)

// A job is a row on its way to the broker. If it is neither stored nor refused in the end, its row stays as it is.
type job struct {
	*row
	message bourse.Message
	targets []model.QueueID // its queues, as far as this process knows the topology
	route   int64           // a hash of its destination and its queues
	notes   []note          // one for each of its queues for unique jobs; see unique.go
	stamp   model.Stamp
	foreign bool // a Box with another broker has inserted it
	submit  bool // the relay must learn whether its queues drop it as a duplicate

	stored  bool            // the broker has confirmed it, perhaps as a duplicate
	addedTo []model.QueueID // the queues in which it is known to be no duplicate
	refusal *refusal
}

// A refusal says why a job was not stored, and which other jobs need not be tried. It is immutable.
type refusal struct {
	seq    int64 // of the refused row; the later rows of its lane must wait
	hold   int64 // for a new row
	reason string
	cause  string // the same for all refusals that have the same remedy; empty: nothing to log

	route    int64 // if not 0, other jobs of this route would be refused too,
	minBytes int64 // unless they are smaller than this
	noRoom   bool  // the refusal concerns its route or its group, and not the one message

	local bool // the relay of another instance might not be refused
}

// An attempt publishes one batch. It keeps the order of each lane: a job is published only in one transaction with the earlier jobs of its
// lane, or after they are stored. PublishAtomic also never blocks at a full queue, and gives a fan-out to all of its queues or none.
type attempt struct {
	relay    *relay
	broker   *backend.Identity // as it was before the first publish
	topology *topology.Topology
	outdated error  // why topology is only the last known one; nil: it is recent
	jobs     []*job // each belongs to the goroutine that sends it

	mu     sync.Mutex         // guards the fields below; leaf lock
	lanes  map[int64]*refusal // the earliest refusal in each lane
	routes map[int64]*refusal
	fault  error // a failure of the broker, as opposed to a refusal
}

// newAttempt decodes and routes rows, in which each lane is in order.
func (r *relay) newAttempt(ctx context.Context, rows []*row) *attempt {
	a := &attempt{relay: r, broker: r.identity(), lanes: map[int64]*refusal{}, routes: map[int64]*refusal{}}
	ownIDs := false
	checkOrigin := a.originCheck()
	for _, row := range rows {
		j := &job{row: row, route: hashOf(row.destination)}
		a.jobs = append(a.jobs, j)
		if row.laneHold != 0 {
			a.record(j, &refusal{seq: j.seq, hold: row.laneHold, reason: "an earlier row of its group is held"})
			continue
		}
		var err error
		j.message, err = decode(row.encoded)
		if err != nil {
			refused := newRefusal(j, err, "undecodable")
			refused.local = errors.Is(err, errLaterRelease)
			a.record(j, refused)
			continue
		}
		checkOrigin(j)
		ownIDs = ownIDs || hasOwnID(&j.message)
	}
	recent, err := r.recentTopology(ctx, ownIDs)
	a.topology = recent
	if err != nil {
		a.topology = r.parts.Backend.Known()
		a.outdated = errtext.Errorf("the broker's declarations cannot be read: %w", err)
	}
	for _, j := range a.jobs {
		if j.refusal == nil {
			a.findRoute(j)
		}
	}
	return a
}

// recentTopology returns the topology. A client of package remote knows none until it asks its server, so it asks once a second, or
// whenever the result must be fresh.
func (r *relay) recentTopology(ctx context.Context, fresh bool) (*topology.Topology, error) {
	now := r.timers.Time()
	if asked := r.topologyAsked.Load(); !fresh && asked != nil && now.Sub(*asked) < time.Second {
		return r.parts.Backend.Known(), nil
	}
	r.topologyAsked.Store(&now)
	ctx, cancel := r.parts.Backend.Briefly(ctx)
	defer cancel()
	return r.parts.Backend.Topology(ctx)
}

// findRoute sets the targets and the route of j. For a job with a generated ID they only decide which jobs are tried together, so a
// stale topology does no harm.
func (a *attempt) findRoute(j *job) {
	m := backend.MessageOf(&j.message)
	if m.Exchange == "" && len(m.MoreKeys) == 0 && a.topology.Sharded(m.RoutingKey) == nil {
		j.targets, _ = a.topology.Route("", m.RoutingKey, nil, nil)
		return // the route of a plain queue does not change when the queue is declared
	}
	if m.Check(model.MaxBodyBytes, a.relay.parts.Clock) != nil { // only valid headers can be matched
		return
	}
	j.targets, _ = a.topology.RouteMessage(m)
	if len(j.targets) > 0 {
		j.route = hashOf(j.destination, fmt.Sprint(j.targets))
	}
}

// run publishes the jobs that are not refused yet. Destinations and shards do not wait for each other, and so share their fsyncs.
func (a *attempt) run(ctx context.Context) {
	keyOfLane := map[int64]int64{}
	a.concurrently(ctx, a.open(a.jobs), false, func(j *job) int64 {
		key := j.route
		if j.message.Exchange != "" { // its routes may share a queue
			key = hashOf(j.destination)
		}
		if j.lane == 0 {
			return key
		}
		keyOfLane[j.lane] = cmp.Or(keyOfLane[j.lane], key)
		return keyOfLane[j.lane]
	})
	// A lane is held from its first job that is not stored, with the refusal of that job. So all its rows get into the same hold.
	first := map[int64]*job{}
	for _, j := range a.jobs {
		if j.stored || j.lane == 0 {
			continue
		}
		first[j.lane] = cmp.Or(first[j.lane], j)
		j.refusal = first[j.lane].refusal
	}
}

// concurrently sends the jobs of each key on a goroutine. The jobs of a lane must have the same key.
func (a *attempt) concurrently(ctx context.Context, jobs []*job, byLane bool, key func(*job) int64) {
	parts := map[int64][]*job{}
	for _, j := range jobs {
		k := key(j)
		parts[k] = append(parts[k], j)
	}
	var sending sync.WaitGroup
	for _, part := range parts {
		if len(parts) == 1 {
			a.send(ctx, part, byLane)
			return
		}
		sending.Go(func() { a.send(ctx, part, byLane) }) // ends with its calls of the broker, which have time limits
	}
	sending.Wait()
}

// send publishes jobs in order. It returns false if the broker has failed or the lease has expired, so that some are neither stored nor
// refused. byLane says that the jobs have already been divided by lane.
func (a *attempt) send(ctx context.Context, jobs []*job, byLane bool) bool {
	fullGroups := 0
	for jobs = a.open(jobs); len(jobs) > 0; jobs = a.open(jobs) {
		if fullGroups > 1 && !byLane { // each refusal takes a commit, and concurrent ones share it
			a.concurrently(ctx, jobs, true, func(j *job) int64 { return j.lane })
			return len(a.open(jobs)) == 0
		}
		if a.relay.leaseExpired() {
			return false
		}
		chunk, submitted := splitSubmitted(firstChunk(jobs))
		if len(chunk) == 0 {
			if !a.sendSeparately(ctx, submitted) {
				return false
			}
			continue
		}
		err := publish(ctx, chunk, a.relay.broker.PublishAtomic)
		if errors.Is(err, bourse.ErrGroupFull) {
			fullGroups++
		}
		if !a.settleChunk(ctx, chunk, err) {
			return false
		}
	}
	return true
}

// settleChunk takes the outcome of a PublishAtomic, and stores or refuses at least one job. It returns false as send does.
func (a *attempt) settleChunk(ctx context.Context, chunk []*job, err error) bool {
	one, _ := errors.AsType[*bourse.AtomicError](err)
	switch {
	case errors.Is(err, bourse.ErrNotAtomic):
		return a.sendSeparately(ctx, chunk)
	case one != nil && one.Index < len(chunk):
		return a.send(ctx, chunk[:one.Index], true) && a.settle(ctx, chunk[one.Index], one.Err)
	case err != nil && !isFault(err) && len(chunk) > 1: // the error does not say which message it concerns
		half := len(chunk) / 2
		return a.send(ctx, chunk[:half], true) && a.send(ctx, chunk[half:], true)
	}
	for _, j := range chunk {
		if !a.settle(ctx, j, err) {
			return false
		}
	}
	return true
}

func firstChunk(jobs []*job) []*job {
	bytes := int64(0)
	for i, j := range jobs {
		bytes += j.size
		if i > 0 && bytes > chunkBytes || i == bourse.MaxAtomicMessages {
			return jobs[:i]
		}
	}
	return jobs
}

// publish passes the messages of jobs to a method of the broker, with their stamps and a time limit.
func publish(ctx context.Context, jobs []*job, method func(context.Context, []bourse.Message) error) error {
	messages := make([]bourse.Message, len(jobs))
	stamps := make([]model.Stamp, len(jobs))
	for i, j := range jobs {
		messages[i] = j.message
		stamps[i] = j.stamp
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout+timeForBytes(jobs[0].size))
	defer cancel()
	return method(backend.WithRowStamps(ctx, stamps), messages)
}

// open returns the jobs that are still to be published. It refuses those that an earlier refusal applies to.
func (a *attempt) open(jobs []*job) []*job {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool {
		if j.stored || j.refusal != nil {
			return true
		}
		if earlier := a.lanes[j.lane]; earlier != nil && earlier.seq < j.seq {
			j.refusal = earlier
		} else if other := a.routes[j.route]; other != nil && j.size >= other.minBytes {
			same := *other
			same.seq = j.seq
			same.hold = holdOf(j)
			a.recordLocked(j, &same)
		}
		return j.refusal != nil
	})
}

func (a *attempt) record(j *job, r *refusal) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.recordLocked(j, r)
}

func (a *attempt) recordLocked(j *job, r *refusal) {
	j.refusal = r
	if other := a.lanes[j.lane]; j.lane != 0 && (other == nil || r.seq < other.seq) {
		a.lanes[j.lane] = r
	}
	if other := a.routes[r.route]; r.route != 0 && (other == nil || r.minBytes < other.minBytes) {
		a.routes[r.route] = r
	}
}

// settle takes the outcome of one job. It returns false if the whole broker has failed, which is no reason to hold the row.
func (a *attempt) settle(ctx context.Context, j *job, err error) bool {
	if err == nil {
		j.stored = true
		return true
	}
	if isFault(err) {
		a.mu.Lock()
		a.fault = err
		a.mu.Unlock()
		if ctx.Err() != nil || a.relay.failsAll(err) {
			return false
		}
	}
	a.record(j, refusalFor(j, err))
	return true
}

// isFault reports whether err says that the broker does not work, and not that it has decided against a message.
func isFault(err error) bool {
	if _, decided := errors.AsType[*bourse.RejectedError](err); decided {
		return false
	}
	return matchesAny(err, bourse.ErrUnknownOutcome, bourse.ErrNoQuorum, bourse.ErrNotLeader, context.DeadlineExceeded, context.Canceled,
		bourse.ErrClosed, bourse.ErrStorage, bourse.ErrDiskFull, bourse.ErrMemoryFull)
}

// failsAll reports whether a fault concerns all queues. In a cluster, the Raft group of one queue can be without a quorum.
func (r *relay) failsAll(fault error) bool {
	if r.isClient() && !r.broker.Health().Ready {
		return true
	}
	return matchesAny(fault, bourse.ErrClosed, bourse.ErrStorage, bourse.ErrDiskFull, bourse.ErrMemoryFull)
}

func matchesAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// refusalFor returns the refusal for the error of publishing j.
func refusalFor(j *job, err error) *refusal {
	elsewhere := j.foreign && matchesAny(err, bourse.ErrNoExchange, bourse.ErrUnroutable, bourse.ErrNotFound)
	if elsewhere {
		err = errtext.Errorf("the row is from another broker, and waits for a relay of that one: %w", err)
	}
	r := newRefusal(j, err, "")
	r.local = elsewhere || errors.Is(err, backend.ErrDenied)
	direct := j.message.Exchange == "" && len(j.message.MoreKeys) == 0
	routeKnown := direct || len(j.targets) > 0
	switch {
	case errors.Is(err, bourse.ErrGroupFull) && j.lane != 0:
		r.cause = "group full"
		r.hold = j.lane // each group gets room at its own time
		r.noRoom = true
		return r
	case errors.Is(err, bourse.ErrInvalid):
		r.cause = "invalid"
		return r
	case errors.Is(err, bourse.ErrQueueFull):
		r.cause = "queue full"
		r.minBytes = j.size / 2 // a much smaller message may fit under MaxBytes
	case errors.Is(err, bourse.ErrNoExchange):
		r.cause = "no exchange"
		routeKnown = true
	case matchesAny(err, bourse.ErrUnroutable, bourse.ErrNotFound):
		r.cause = "no queue"
		routeKnown = direct
	case isFault(err):
		r.cause = "no answer"
		routeKnown = true // each further try would take a whole time limit
	default:
		r.cause = "refused"
	}
	if routeKnown {
		r.route = j.route
		r.noRoom = true
	}
	return r
}

func newRefusal(j *job, err error, cause string) *refusal {
	return &refusal{seq: j.seq, hold: holdOf(j), reason: columnText(errtext.Unnamed(err.Error())), cause: cause}
}
