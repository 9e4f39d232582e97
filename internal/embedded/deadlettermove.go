package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// move is one attempt to bring a dead letter to its target queues. forwarder.forward creates it and calls send. It is also the
// logapi.Proposal for the targets that share a log with the source queue.
type move struct {
	forwarder  *forwarder
	source     *replica.Replica
	task       forwardTask
	from       model.QueueDef // the queue where the message died
	message    model.Message
	body       *model.Compressed // the body as stored in the log; nil: not compressed
	deaths     []model.Death
	dying      replica.Dying
	targets    []model.QueueID // as routed; empty if the message is dropped
	proposed   []model.QueueID // the targets that the proposal names
	parkReason string          // see machine.RouteDead
}

func (m *move) AppendTo(dst []byte) []byte {
	dst = model.AppendMove(dst, m.forwarder.broker.Now(), m.task.Queue, m.task.Seq)
	return m.appendMessage(model.AppendTargets(dst, m.proposed))
}

func (m *move) appendMessage(dst []byte) []byte {
	return model.AppendResumed(dst, &m.message, m.body, model.MessageID{}, m.deaths, m.dying.Carried)
}

func (m *move) Durable() bool { return true }

// Early implements localengine.Early.
func (m *move) Early() bool { return true }

// Moves implements storage.Mover.
func (m *move) Moves() bool { return true }

// Done retries if the targets were deleted or are full, or if the outcome is unknown. That is safe because a move is idempotent.
func (m *move) Done(a logapi.Answer, err error) {
	f := m.forwarder
	switch {
	case err != nil:
		f.call(func() { f.refused(&m.task, err) })
	case a.Code == machine.AnswerOK:
		m.moved()
	case a.Code == machine.AnswerGone:
		f.call(m.routeAgain)
	case a.Code == machine.AnswerFull:
		a.Data = slices.Clone(a.Data)
		f.call(func() { m.partlyRefused(a) })
	}
	if b := m.task.backlog; b != nil {
		f.call(func() { b.unanswered-- })
	}
}

// partlyRefused handles the answer to a proposal that some targets have refused.
func (m *move) partlyRefused(a logapi.Answer) {
	if taken, refused := m.awaitRoom(a); taken+refused < len(m.proposed) { // a target is gone, or earlier rules have refused it for all
		m.routeAgain()
	}
}

// awaitRoom arranges for a retry at each target that has refused the message. It returns how many targets have taken the message,
// and how many have refused it.
func (m *move) awaitRoom(a logapi.Answer) (taken, refusals int) {
	f := m.forwarder
	taken, refused, err := machine.DecodeRefused(a.Data)
	if err != nil {
		f.retryLater(&m.task, err)
		return 0, len(m.proposed)
	}
	for _, no := range refused {
		switch def, _ := f.broker.Routes.Load().QueueByID(no.Queue); {
		case no.Queue == machine.MoreTargets:
		case no.Queue == m.task.Queue, def.MaxBytes != 0 && int64(no.Size) > def.MaxBytes:
			// In a backlog, it would wait behind messages that need its room, or hold up messages that fit.
			f.retryLater(&m.task, f.broker.fullError(a))
		default:
			f.full.add(m, no.Queue)
		}
	}
	return taken, len(refused)
}

// routeAgain queues the task once more, since a target may have been deleted after routing.
func (m *move) routeAgain() {
	again := m.task
	again.missed = true
	again.backlog = nil
	m.forwarder.Add(again)
}

// propose proposes m in the log of its source.
func (m *move) propose() {
	err := m.source.Log.Engine().Propose(m)
	m.dying.Carried = model.Carried{} // it may be large, and m lives until its answer
	if err != nil {
		m.forwarder.refused(&m.task, err)
	} else if b := m.task.backlog; b != nil {
		b.unanswered++
	}
}

// moved counts and logs a message that has left the queue where it died.
func (m *move) moved() {
	parked := m.parkReason != "" && len(m.targets) > 0
	if parked {
		m.forwarder.parked.Add(1)
	} else if m.from.IsDelayQueue() {
		return
	}
	what := "a message is dead-lettered"
	if parked || !m.from.DeadLetter.HasTarget() {
		what = "a message is parked"
	}
	m.forwarder.broker.deadLetters.died(what, m.from, m.message.ID, &m.task.Effect)
}

// warnIfUnroutable logs that the DeadLetter of a queue does not work, once per queue and reason.
func (m *move) warnIfUnroutable() {
	def := &m.from
	if m.parkReason == "" || !m.forwarder.warned.First(parkCause{def.ID, m.parkReason}) {
		return
	}
	if len(m.targets) == 0 {
		m.forwarder.broker.Log.Warn("dead letters are dropped, since they reach no queue or only a cycle",
			"queue", def.Name, "exchange", def.DeadLetter.Exchange, "key", def.DeadLetter.RoutingKey, "reason", m.parkReason)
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

// holders returns the targets that are known to have the message.
func (m *move) holders() []model.QueueID {
	if m.task.progress == nil {
		return m.dying.Copies
	}
	return slices.Concat(m.dying.Copies, m.task.progress.copied)
}

// isTracked reports whether the last command has to list all targets. The status of a message names them, and a flow has to know those of
// its step.
func (m *move) isTracked() bool {
	_, _, isStep := model.StepOf(m.message.ID, m.message.Headers)
	return isStep || m.from.Status.Window != 0
}

// send stores the message in each target that lacks it and has room. Targets in other replicas get their copies first, see
// replica.Transfers. The targets in the source's replica get their copies in one command. That command also removes the message from its
// source, unless some target still lacks it.
func (m *move) send() {
	f, have := m.forwarder, m.holders()
	if len(m.targets) == 0 && len(have) == 0 {
		m.drop()
		return
	}
	var near, far []model.QueueID
	spread, unfinished := false, false
	for _, id := range m.targets {
		elsewhere := f.broker.Replicas.Of(id) != m.source
		spread = spread || elsewhere
		switch {
		case slices.Contains(have, id):
		case f.full.defers(m, id):
			unfinished = true
		case elsewhere:
			far = append(far, id)
		default:
			near = append(near, id)
		}
	}
	if m.needsCopiesOnly(spread, unfinished) {
		far = append(far, near...)
		near = nil
	}
	complete, err := m.copyTo(far)
	if errors.Is(err, replica.ErrNotPending) {
		return
	} else if err != nil {
		f.retryLater(&m.task, err)
	}
	unfinished = unfinished || !complete
	switch {
	case len(near) > 0 && unfinished:
		m.proposed = slices.Concat(near, []model.QueueID{machine.MoreTargets})
		m.propose()
	case len(near) > 0:
		m.proposed = near
		m.propose()
	case !unfinished:
		m.finish()
	}
}

// needsCopiesOnly reports whether the targets in the source's replica must get copies like all others, instead of one command that moves
// the message. spread says that some target is in another replica, and unfinished that some target has to wait for room.
func (m *move) needsCopiesOnly(spread, unfinished bool) bool {
	// A move names only the targets in its own replica. The command of finish can name all.
	if spread && m.isTracked() {
		return true
	}
	// Under earlier rules a move always removes the message from its source, so a target that has not taken its copy would never get it.
	mayHaveToStay := spread || unfinished
	return mayHaveToStay && m.source.State.Rules() < machine.RulesTaggedState
}

// copyTo stores a copy in each of targets, and reports whether all have taken it. A target that fails holds up no other.
func (m *move) copyTo(targets []model.QueueID) (complete bool, failure error) {
	if len(targets) == 0 {
		return true, nil
	}
	f := m.forwarder
	// The original must be durable first. Otherwise a power cut could lose it, but keep its copy or the effects of delivering the copy.
	if err := m.source.Log.AwaitDurable(f.Ctx, m.task.Ref); err != nil {
		return false, err
	}
	complete = true
	for _, id := range targets {
		var err error
		a := logapi.Answer{Code: machine.AnswerGone}
		if target := f.broker.Replicas.Of(id); target != nil {
			a, err = m.source.Transfers.Send(f.Ctx, model.DeadLetterTransfer(m.task.Queue, m.task.Seq), target, id, m.appendMessage)
			if target.Log.IsLocal() && errors.Is(err, commandlog.ErrStalled) {
				err = errtext.Errorf("queue %q: %w", f.broker.QueueName(id), errOwnerAbsent)
			}
		}
		switch {
		case errors.Is(err, replica.ErrNotPending):
			return false, err
		case err != nil, a.Code == machine.AnswerGone:
			failure = cmp.Or(failure, err, engine.ErrQueueGone)
		case a.Code == machine.AnswerFull:
			m.awaitRoom(a)
		default:
			progress := m.task.shared()
			progress.copied = append(progress.copied, id)
			continue
		}
		complete = false
	}
	return complete, failure
}

// finish removes the message from its source, since all its targets have it.
func (m *move) finish() {
	a, _, err := m.source.Log.CallUnlessStalled(m.forwarder.Ctx, commandlog.Lazily, func(dst []byte, at model.Instant) []byte {
		dst = machine.AppendForwarded(dst, at, m.task.Queue, m.task.Seq)
		if m.isTracked() {
			dst = model.AppendTargets(dst, m.holders())
		}
		return dst
	})
	if err != nil {
		m.forwarder.retryLater(&m.task, err)
	} else if a.Code == machine.AnswerOK {
		m.moved()
	}
}

// drop removes a message that has no target and is not parked.
func (m *move) drop() {
	if err := m.source.Log.Engine().Propose(discard{m}); err != nil {
		m.forwarder.refused(&m.task, err)
	}
}

// discard is the logapi.Proposal that drops a dead letter. Its queue counts it as discarded.
type discard struct{ move *move }

func (d discard) AppendTo(dst []byte) []byte {
	m := d.move
	return model.Change{Queue: m.task.Queue, Position: m.dying.Position, What: model.ChangeCancel}.AppendTo(dst, m.forwarder.broker.Now())
}

func (discard) Durable() bool { return false }

// Frees implements storage.Freer.
func (discard) Frees() bool { return true }

func (d discard) Done(a logapi.Answer, err error) {
	m, f := d.move, d.move.forwarder
	if err != nil {
		f.call(func() { f.refused(&m.task, err) })
	} else if a.Code == machine.AnswerOK && !m.task.Reason.DropsByDefault() {
		f.broker.deadLetters.died("a message is dropped, since it reaches no dead-letter queue", m.from, m.message.ID, &m.task.Effect)
	}
}

func (m *move) read() (err error) {
	m.body, m.deaths, err = m.source.Log.Reader().ReadCompressed(m.task.Ref, m.task.Part, m.task.Size, &m.message)
	return err
}

func (m *move) readWithRecord() (err error) {
	m.dying, err = m.source.Transfers.Dying(m.task.Queue, m.task.Seq)
	if err := cmp.Or(m.read(), err); err != nil {
		return err
	}
	m.markEnd()
	return nil
}

// markEndTimeout keeps flows that have no quorum from holding up dead letters.
const markEndTimeout = time.Second

// markEnd notes in a dying OnEnd which end of its flow it belongs to. Without an answer the message stays as it is.
func (m *move) markEnd() {
	id, ok := identity.FlowOfOnEnd(&m.message)
	if !ok {
		return
	}
	b := m.forwarder.broker
	ctx, cancel := context.WithCancel(m.forwarder.Ctx)
	defer cancel()
	stop := b.Clock.AfterFunc(markEndTimeout, cancel)
	defer stop()
	parking, err := b.currentFlows(ctx)
	if err != nil {
		return
	}
	if report, err := parking.Flows.Get(ctx, backend.FlowQuery{ID: id}); err == nil {
		identity.EndOf(&m.message, &report.Flow).Mark(&m.message)
	}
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
		if def, _ := t.QueueByID(id); def.Expires == 0 || slices.Contains(m.holders(), id) {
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
