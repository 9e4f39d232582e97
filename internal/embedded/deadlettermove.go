package embedded

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// move is one attempt to bring a dead letter to its target queues. forwarder.prepare creates it. It is also the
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
	tracked    bool            // the last command has to list all targets, for the status of the message or for its flow
}

func (m *move) AppendTo(dst []byte) []byte {
	dst = model.AppendMove(dst, m.forwarder.broker.Now(), m.task.Queue, m.task.Seq)
	return m.appendMessage(model.AppendTargets(dst, m.proposed))
}

func (m *move) appendMessage(dst []byte) []byte {
	return model.AppendResumed(dst, &m.message, m.body, model.MessageID{}, m.deaths, m.dying.Carried)
}

// storedSize is about the length of what appendMessage appends.
func (m *move) storedSize() int {
	const deathBytes = 128
	return int(m.task.Size) + len(m.task.Note) + deathBytes
}

// dropContent keeps only what m needs once its message is encoded.
func (m *move) dropContent() {
	m.message = model.Message{ID: strings.Clone(m.message.ID)}
	m.body = nil
	m.deaths = nil
	m.dying.Carried = model.Carried{}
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
		switch {
		case no.Queue == machine.MoreTargets, m.task.isInLane(no.Queue):
		case m.wouldBlockLine(no):
			f.retryLater(&m.task, f.broker.fullError(a))
		default: // it is sealed, or has got a limit since the dead letter was routed
			f.lanes.add(m, no.Queue)
		}
	}
	return taken, len(refused)
}

// wouldBlockLine reports whether a dead letter that was refused must wait by itself. In line with the others, it would wait behind messages
// that need its room, or hold up messages that fit.
func (m *move) wouldBlockLine(no machine.Refusal) bool {
	def, _ := m.forwarder.broker.Routes.Load().QueueByID(no.Queue)
	return no.Queue == m.task.Queue || def.MaxBytes != 0 && int64(no.Size) > def.MaxBytes
}

// mustStepAside is wouldBlockLine for the answer to a transfer.
func (m *move) mustStepAside(a logapi.Answer) bool {
	_, refused, err := machine.DecodeRefused(a.Data)
	return err == nil && slices.ContainsFunc(refused, m.wouldBlockLine)
}

// routeAgain queues the task once more, since a target may have been deleted after routing.
func (m *move) routeAgain() {
	again := m.task
	again.missed = true
	m.forwarder.Add(again)
}

// propose proposes m in the log of its source.
func (m *move) propose() {
	m.forwarder.turns.proposed(m)
	err := m.source.Log.Engine().Propose(m)
	m.dying.Carried = model.Carried{} // it may be large, and m lives until its answer
	if err != nil {
		m.forwarder.refused(&m.task, err)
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

// send stores the message in each target that lacks it. The targets that need no lane get their copies in one command. That command also
// removes the message from its source, unless some target still lacks it.
func (m *move) send() {
	if len(m.targets) == 0 && len(m.holders()) == 0 {
		m.drop()
		return
	}
	near := m.joinLanes()
	m.task.expected = true
	unfinished := m.task.progress != nil && len(m.task.progress.inLanes) > 0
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

// joinLanes adds the message to the lanes of the targets that lack it and need one. It returns the other targets that lack it.
func (m *move) joinLanes() (near []model.QueueID) {
	f, have, copiesOnly := m.forwarder, m.holders(), m.copiesOnly()
	for _, id := range m.targets {
		switch {
		case slices.Contains(have, id), m.task.isInLane(id):
		case copiesOnly, m.isElsewhere(id), f.lanes.carries(m, id):
			f.lanes.add(m, id)
		default:
			near = append(near, id)
		}
	}
	return near
}

func (m *move) isElsewhere(target model.QueueID) bool {
	return m.forwarder.broker.Replicas.Of(target) != m.source
}

// copiesOnly reports whether no command may move the message. A move names only the targets in its own replica, whereas the command of
// finish can name all.
func (m *move) copiesOnly() bool { return m.tracked && slices.ContainsFunc(m.targets, m.isElsewhere) }

// wayTo returns how a lane stores the message in a target that lacks it.
func (m *move) wayTo(target model.QueueID) replica.Way {
	if m.isElsewhere(target) || m.copiesOnly() {
		return replica.ByCopy
	}
	have := m.holders()
	if slices.ContainsFunc(m.targets, func(id model.QueueID) bool { return id != target && !slices.Contains(have, id) }) {
		return replica.ByPartialMove
	}
	return replica.ByMove
}

// stored is called when a lane has stored the message in its target. The last lane lets the message leave its source.
func (m *move) stored(target model.QueueID, way replica.Way) {
	progress := m.task.progress
	progress.leaveLane(target)
	if way == replica.ByMove {
		m.moved()
		return
	}
	progress.copied = append(progress.copied, target)
	if len(progress.inLanes) > 0 {
		return
	}
	have := m.holders()
	if slices.ContainsFunc(m.targets, func(id model.QueueID) bool { return !slices.Contains(have, id) }) {
		m.forwarder.forward(&m.task)
		return
	}
	m.finish()
}

// finish removes the message from its source, since all its targets have it.
func (m *move) finish() {
	if err := m.source.Log.Engine().Propose(removal{m}); err != nil {
		m.forwarder.refused(&m.task, err)
	}
}

// removal is the logapi.Proposal of finish.
type removal struct{ move *move }

func (r removal) AppendTo(dst []byte) []byte {
	m := r.move
	dst = machine.AppendForwarded(dst, m.forwarder.broker.Now(), m.task.Queue, m.task.Seq)
	if m.tracked {
		dst = model.AppendTargets(dst, m.holders())
	}
	return dst
}

func (removal) Durable() bool { return false }

func (r removal) Done(_ logapi.Answer, err error) {
	m, f := r.move, r.move.forwarder
	if err != nil {
		f.call(func() { f.refused(&m.task, err) })
	} else {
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
	if errors.Is(err, replica.ErrNotPending) { // its body may be gone by now
		return err
	}
	if err := cmp.Or(m.read(), err); err != nil {
		return err
	}
	m.markEnd()
	_, _, isStep := model.StepOf(m.message.ID, m.message.Headers)
	m.tracked = isStep || m.from.Status.Window != 0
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

// routeToUnexpired finds the queues for the dead letter, and adds this death to its history. It leaves out the queues that have expired but
// still exist. It checks only those in the source's replica, since it must not wait for others; their lanes check them.
func (m *move) routeToUnexpired(t *topology.Topology) error {
	f := m.forwarder
	message, had, offset := m.message, m.deaths, m.source.State.Offset()
	for {
		var expired []model.QueueID
		if m.task.progress != nil {
			expired = m.task.progress.expired
		}
		m.targets, m.deaths, m.parkReason = machine.RouteDead(t, m.from, &m.task.Effect, offset, &m.message, had, expired...)
		more, err := m.expiredNear()
		if err != nil || len(more) == 0 {
			return err
		}
		m.task.shared().expired = append(expired, more...)
		t = f.broker.Routes.Load() // if they are deleted by now, an alternate exchange may get the dead letter
		m.message = message
	}
}

func (m *move) expiredNear() (expired []model.QueueID, _ error) {
	due := m.dueUnlessExpected()
	for _, id := range m.targets {
		if m.forwarder.broker.Replicas.Of(id) != m.source || slices.Contains(m.holders(), id) {
			continue
		}
		over, err := m.forwarder.prepareTarget(id, due)
		if err != nil {
			return nil, err
		}
		if over {
			expired = append(expired, id)
		}
	}
	return expired, nil
}

// dueUnlessExpected returns when the dead letter was due, or model.Never after its first attempt. Retries must not keep a queue from
// expiring.
func (m *move) dueUnlessExpected() model.Instant {
	if m.task.expected {
		return model.Never
	}
	return m.source.State.BrokerTime(m.task.Arrived)
}

// logMissedDeadline reads the message only to log its id. The machine has already requeued or dead-lettered it.
func (m *move) logMissedDeadline(def model.QueueDef) {
	id := ""
	if m.read() == nil {
		id = m.message.ID
	}
	m.forwarder.broker.Log.Debug("a deadline was missed", "queue", def.Name, "id", id, "attempt", m.task.Failures)
}
