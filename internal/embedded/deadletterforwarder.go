package embedded

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// forwarder moves dead letters to their dead-letter queues. The machine requests a move with a forward effect, and keeps the message in the
// dying state until the move is in the log.
type forwarder struct {
	replicaset.TaskQueue[forwardTask]
	broker *Broker
	order  deadLetterOrder
	full   fullTargets

	parked atomic.Uint64 // see Stats.Parked
	warned logging.Once[parkCause]
}

// parkCause is a queue whose dead letters are parked although it has a DeadLetter target, and the reason for that.
type parkCause struct {
	queue  model.QueueID
	reason string
}

// A move is retried with exponential backoff if a target is full or the log refuses it, for example on a full disk.
const (
	minMoveBackoff = time.Second
	maxMoveBackoff = 16 * time.Second
)

// forwardTask is a forward effect with the progress made so far. It may also be a withdraw effect, which is only logged.
type forwardTask struct {
	machine.Effect
	tries  int             // failed attempts
	missed bool            // its targets were deleted, which this node's topology may not show yet
	apart  bool            // a target is full, and the others get the due message of a delay queue without it
	copied []model.QueueID // targets in other replicas that already hold the message

	backlog *targetBacklog // the last one that has retried the task, or nil

	expected bool          // LateMessages.Expect has prepared its targets
	release  model.Instant // if not 0, the task only starts a round of deadLetterOrder up to that time
	only     func()        // if not nil, the task only calls this function
}

// move is the engine.Proposal that moves one dead letter.
type move struct {
	forwarder   *forwarder
	source      *replica.Replica
	task        forwardTask
	from        model.QueueDef // the queue where the message died
	message     model.Message
	body        *model.Compressed // the body as stored in the log; nil: not compressed
	deaths      []model.Death
	carried     model.Carried
	generatedID model.MessageID
	targets     []model.QueueID
	fullTarget  model.QueueID // one that has refused the due message of a delay queue in transfer
	parkReason  string        // ReasonUnroutable, ReasonCycle or ReasonOrphan if it is parked despite a DeadLetter; otherwise empty
}

func (m *move) AppendTo(dst []byte) []byte {
	dst = model.AppendMove(dst, m.forwarder.broker.Now(), m.task.Queue, m.task.Seq)
	dst = model.AppendTargets(dst, m.targets)
	return model.AppendResumed(dst, &m.message, m.body, m.generatedID, m.deaths, m.carried)
}

func (m *move) Durable() bool { return true }

// Early implements localengine.Early.
func (m *move) Early() bool { return true }

// Moves implements storage.Mover.
func (m *move) Moves() bool { return true }

// Done retries if the targets were deleted or are full, or if the outcome is unknown. That is safe because a move is idempotent.
func (m *move) Done(a engine.Answer, err error) {
	switch {
	case err == nil && a.Code == machine.AnswerOK:
		m.moved()
	case err == nil && a.Code == machine.AnswerGone:
		again := m.task
		again.missed = true
		m.forwarder.Add(again)
	case err == nil && a.Code == machine.AnswerFull && m.from.IsDelayQueue() && len(m.targets) > 1:
		again := m.task
		again.apart = true
		m.forwarder.Add(again)
	case err == nil && a.Code == machine.AnswerFull && m.from.IsDelayQueue():
		m.forwarder.call(func() { m.forwarder.full.add(m, m.targets[0]) })
	case err == nil && a.Code == machine.AnswerFull:
		m.forwarder.retryLater(&m.task, m.forwarder.broker.fullError(a))
	case err != nil:
		m.forwarder.refused(&m.task, err)
	}
	if b := m.task.backlog; b != nil {
		m.forwarder.call(func() { b.unanswered-- })
	}
}

// propose proposes m in the log of its source.
func (m *move) propose() error {
	b := m.task.backlog
	err := m.source.Log.Engine().Propose(m)
	if err == nil && b != nil {
		b.unanswered++
	}
	return err
}

// moved counts and logs a message that has left the queue where it died.
func (m *move) moved() {
	if m.parkReason != "" {
		m.forwarder.parked.Add(1)
	} else if m.from.IsDelayQueue() {
		return
	}
	what := "a message is dead-lettered"
	if m.parkReason != "" || !m.from.DeadLetter.HasTarget() {
		what = "a message is parked"
	}
	m.forwarder.broker.deadLetters.died(what, m.from, m.message.ID, &m.task.Effect)
}

// warnIfParked logs that the DeadLetter of a queue does not work, once per queue and reason.
func (m *move) warnIfParked(def model.QueueDef) {
	if m.parkReason == "" || !m.forwarder.warned.First(parkCause{def.ID, m.parkReason}) {
		return
	}
	if m.parkReason == model.ReasonOrphan {
		m.forwarder.broker.Log.Warn("dead letters of steps are parked, since they have returned to flows that no longer wait for them",
			"queue", def.Name, "reason", m.parkReason)
		return
	}
	if def.IsDelayQueue() {
		m.forwarder.broker.Log.Warn("delayed messages are parked, since their exchange routes them to no queue when they are due",
			"exchange", def.DeadLetter.Exchange)
		return
	}
	if def.DeadLetter.Exchange == "" {
		m.forwarder.broker.Log.Warn("dead letters are parked, since their dead-letter queue does not exist or forms a cycle",
			"queue", def.Name, "key", def.DeadLetter.RoutingKey, "reason", m.parkReason)
		return
	}
	m.forwarder.broker.Log.Warn("dead letters are parked, since their dead-letter exchange does not route them to a queue",
		"queue", def.Name, "exchange", def.DeadLetter.Exchange, "reason", m.parkReason)
}

// transfer moves the message to targets in other replicas. It first stores a copy in each, see replica.Transfers, and then removes the
// message from the source. Targets in the source's own Raft group get the message in that last step.
func (m *move) transfer() error {
	// A power cut could lose the message here, and keep its copy or the effects of delivering that.
	if err := m.source.Log.AwaitDurable(m.forwarder.Ctx, m.task.Ref); err != nil {
		return err
	}
	var near []model.QueueID
	var full error
	// The status of the message names its targets, and a flow has to know those of its step. The last command must then list them all.
	_, _, isStep := model.StepOf(m.message.ID, m.message.Headers)
	tracked := m.from.Status.Window != 0 || isStep
	for _, id := range m.targets {
		target := m.forwarder.broker.Replicas.Of(id)
		switch {
		case slices.Contains(m.task.copied, id):
			continue // stored by an earlier attempt, in which another target was full
		case target == nil:
			return engine.ErrQueueGone
		case target == m.source && target.IsGroup && !tracked && !m.from.IsDelayQueue():
			near = append(near, id)
			continue
		}
		a, err := m.source.Transfers.Send(m.forwarder.Ctx, model.DeadLetterTransfer(m.task.Queue, m.task.Seq), target, id,
			func(dst []byte) []byte {
				return model.AppendResumed(dst, &m.message, m.body, m.generatedID, m.deaths, m.carried)
			})
		if err == nil && a.Code == machine.AnswerGone {
			err = engine.ErrQueueGone
		}
		if err == nil && a.Code == machine.AnswerFull {
			err = m.forwarder.broker.fullError(a)
			if m.from.IsDelayQueue() {
				full = err
				m.fullTarget = id
				continue
			}
		}
		if err != nil {
			return err
		}
		m.task.copied = append(m.task.copied, id)
	}
	if full != nil {
		return full
	}
	m.targets = near
	if len(near) > 0 {
		return m.propose()
	}
	a, err := m.source.Log.Call(m.forwarder.Ctx, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
		dst = machine.AppendForwarded(dst, at, m.task.Queue, m.task.Seq)
		if tracked {
			dst = model.AppendTargets(dst, m.task.copied)
		}
		return dst
	})
	if err == nil && a.Code == machine.AnswerOK {
		m.moved()
	}
	return err
}

func (m *move) read() (err error) {
	m.body, m.deaths, err = m.source.Log.Reader().ReadCompressed(m.task.Ref, m.task.Part, m.task.Size, &m.message)
	return err
}

// isUnroutable reports whether the queue has a dead-letter target that matches no queue in t.
func (m *move) isUnroutable(t *topology.Topology) bool {
	_, _, parkReason := machine.RouteDead(t, m.from, &m.task.Effect, m.source.State.Offset(), new(m.message), m.deaths)
	return parkReason == model.ReasonUnroutable
}

// route finds the queues for the dead letter and adds this death to its history.
func (m *move) route(t *topology.Topology, def model.QueueDef, expired ...model.QueueID) {
	offset := m.source.State.Offset()
	m.targets, m.deaths, m.parkReason = machine.RouteDead(t, def, &m.task.Effect, offset, &m.message, m.deaths, expired...)
}

// routeToUnexpired is route without the queues that have expired but still exist. They would be deleted with the dead letter in them.
func (m *move) routeToUnexpired(t *topology.Topology, def model.QueueDef) error {
	b := m.forwarder.broker
	message, had := m.message, m.deaths
	var expired []model.QueueID
	for {
		m.route(t, def, expired...)
		if !m.task.expected {
			if err := b.Replicas.LateMessages.Expect(m.forwarder.Ctx, t, m.targets, m.source.State.BrokerTime(m.task.Arrived)); err != nil {
				return err
			}
		}
		more, err := m.expiredTargets(t)
		if err != nil {
			return err
		}
		if len(more) == 0 {
			m.task.expected = true
			return nil
		}
		expired = append(expired, more...)
		t = b.Routes.Load() // if they are deleted by now, an alternate exchange may get the dead letter
		m.message = message
		m.deaths = had
	}
}

func (m *move) expiredTargets(t *topology.Topology) (expired []model.QueueID, _ error) {
	for _, id := range m.targets {
		if def, _ := t.QueueByID(id); def.Expires == 0 || slices.Contains(m.task.copied, id) {
			continue
		}
		over, err := m.forwarder.broker.Replicas.LateMessages.Expired(m.forwarder.Ctx, id)
		if err != nil {
			return nil, err
		}
		if over {
			expired = append(expired, id)
		}
	}
	return expired, nil
}

// logMissedDeadline reads the message only to log its id. The machine has already requeued or dead-lettered it.
func (m *move) logMissedDeadline(def model.QueueDef) {
	id := ""
	if m.read() == nil {
		id = m.message.ID
	}
	m.forwarder.broker.Log.Debug("a deadline was missed", "queue", def.Name, "id", id, "attempt", m.task.Failures)
}

// call has do called on the forwarder's goroutine, behind the tasks so far.
func (f *forwarder) call(do func()) { f.Add(forwardTask{only: do}) }

// flush returns when the tasks so far have been run once.
func (f *forwarder) flush(ctx context.Context) {
	reached := make(chan struct{})
	f.call(func() { close(reached) })
	select {
	case <-reached:
	case <-ctx.Done():
	case <-f.Ctx.Done():
	}
}

// refused retries a task that the log has refused, unless the machine will request it again.
func (f *forwarder) refused(task *forwardTask, err error) {
	if !replicaset.MachineRepeats(err) {
		f.retryLater(task, err)
	}
}

func (f *forwarder) retryLater(task *forwardTask, err error) {
	if f.Ctx.Err() != nil {
		return
	}
	if task.tries == 0 {
		f.broker.Log.Warn("a dead letter cannot be moved now", "queue", task.Queue, "msg", task.Seq, "err", err)
	}
	again := *task
	again.tries++
	f.broker.Clock.AfterFunc(min(minMoveBackoff<<min(task.tries, 10), maxMoveBackoff), func() { f.Add(again) })
}

// forward runs one task, on the forwarder's goroutine.
func (f *forwarder) forward(task *forwardTask) {
	if t := f.broker.Routes.Load(); f.broker.Replicas.MayLag() && !t.Deleted(task.Queue) {
		// The queue's replica may be ahead of this node's topology.
		if _, ok := t.QueueByID(task.Queue); !ok && f.broker.Replicas.AwaitCurrent(f.Ctx) != nil {
			return // the broker is closing
		}
	}
	t := f.broker.Routes.Load()
	m := &move{forwarder: f, task: *task, source: f.broker.Replicas.OfMessage(task.Queue, task.Seq)}
	def, ok := t.QueueByID(task.Queue)
	if !ok || m.source == nil {
		return // the queue was deleted with its messages
	}
	if f.broker.Mode.AnyNode() {
		def = m.source.State.SettingsOr(def)
	}
	if task.Kind == machine.EffectWithdraw {
		m.logMissedDeadline(def)
		return
	}
	if !m.source.Transfers.IsDying(task.Queue, task.Seq) || m.source.Leader.Elsewhere() {
		return // a duplicate task after a leader change; the body may be gone by now
	}
	if err := m.read(); err != nil {
		if !m.source.Transfers.IsDying(task.Queue, task.Seq) {
			return // it was cancelled meanwhile
		}
		// Unlike corruption, an error of the system may pass.
		if _, system := errors.AsType[syscall.Errno](err); system || errors.Is(err, storage.ErrNoDescriptor) {
			f.retryLater(&m.task, err)
			return
		}
		f.broker.Log.Error("a dead letter cannot be read and stays where it died",
			"queue", def.Name, "msg", task.Seq, "err", err)
		return
	}
	m.carried = m.source.Transfers.Carried(task.Queue, task.Seq)
	m.from = def
	behind := f.broker.Replicas.Behind() // before Routes.Load, since it says nothing about an earlier topology
	t = f.broker.Routes.Load()
	if behind || f.broker.Replicas.MayLag() && (task.missed || len(m.message.MoreKeys) > 0 || m.isUnroutable(t)) {
		if err := f.broker.Replicas.AwaitCurrent(f.Ctx); err != nil {
			f.retryLater(&m.task, err)
			return
		}
		t = f.broker.Routes.Load()
	}
	if err := m.routeToUnexpired(t, def); err != nil {
		f.retryLater(&m.task, err)
		return
	}
	m.warnIfParked(def)
	if f.full.defers(m) {
		return
	}
	for _, id := range m.targets {
		if f.broker.Replicas.Of(id) != m.source || m.task.apart {
			switch err := m.transfer(); {
			case err == nil, errors.Is(err, replica.ErrNotPending):
			case m.fullTarget != 0:
				f.full.add(m, m.fullTarget)
			default:
				f.retryLater(&m.task, err)
			}
			return
		}
	}
	if err := m.propose(); err != nil {
		f.refused(task, err)
	}
}
