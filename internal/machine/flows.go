package machine

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// flowStep is how many units of work on flows follow one command. A queue with work left is due at once, so ticks do the rest. Logs depend
// on this value.
const flowStep = 1024

// agenda lists the queues whose flows have work to do, and perhaps some idle ones. It is not part of the state.
type agenda []*Queue

// flowRules implements flowgraph.Rules.
type flowRules struct{ q *Queue }

func (f flowRules) CancelsOnlyDependents() bool { return f.q.rules.cancelsOnlyDependents() }

func (q *Queue) flowState() *flowgraph.State {
	if q.flows == nil {
		q.flows = &flowgraph.State{Results: flowResults{q}, Rules: flowRules{q}}
		q.flows.SkipBatches(q.NextSeq / revivalGap * revivalGap) // the commands that a revival has lost may have sent batches
	}
	return q.flows
}

func (q *Queue) listFlows() {
	if !q.flowsListed {
		q.flowsListed = true
		*q.agenda = append(*q.agenda, q)
	}
}

// runFlows does up to flowStep units of the work of flows, at the end of a command.
func (m *Machine) runFlows(out []Effect) []Effect {
	var busy []*Queue
	for left := flowStep; left > 0 && !m.merged; {
		// Replicas may list different idle queues. So a round covers only the queues that are busy when it begins.
		busy = busy[:0]
		for _, q := range m.agenda {
			if !q.dropped && q.flows.Busy() {
				busy = append(busy, q)
			}
		}
		if len(busy) == 0 {
			break
		}
		slices.SortFunc(busy, func(a, b *Queue) int { return cmp.Compare(a.Def.ID, b.Def.ID) })
		for _, q := range busy {
			if left > 0 {
				left, out = m.flowRound(m.queue(q.Def.ID), left, out)
			}
		}
	}
	m.agenda = slices.DeleteFunc(m.agenda, func(q *Queue) bool {
		if q.dropped {
			return true
		}
		s := m.queue(q.Def.ID).flows
		if g := s.Graph(); g != nil {
			for _, e := range g.TakeEffects() {
				out = append(out, flowEffect(e))
			}
		}
		s.TakeUnawaited(m.restartLifetime)
		s.Tidy()
		m.arm(q)
		q.flowsListed = s.Busy()
		return !q.flowsListed
	})
	return out
}

// flowRound gives a turn to each kind of work of q: sweeps, tasks and outboxes. left is the remaining budget.
func (m *Machine) flowRound(q *Queue, left int, out []Effect) (int, []Effect) {
	s, did := q.flows, 0
	if s.Sweeping() {
		did, out = q.sweepLinks(out)
		out = m.advance(q, out)
		left = left - did
	}
	if s.SweepingLetters() {
		left -= q.sweepLetters()
	}
	for most := left - flowgraph.Quantum; s.Graph().HasTasks() && left > most; {
		left -= s.Graph().RunTask(q.now)
	}
	for i := 0; i < len(s.Outboxes()) && (left > 0 || i == 0); i++ {
		did, out = m.drainOutbox(q, s.Outboxes()[i], out)
		left -= did
	}
	return left, out
}

// expireFlows does what is due in the flows, if q has them.
func (q *Queue) expireFlows() {
	if g := q.graph(); g != nil && g.Expire(q.now) {
		q.listFlows()
	}
}

// flowEffect converts an effect of the flows into one for the broker.
func flowEffect(e flowgraph.Effect) Effect {
	switch e.Kind {
	case flowgraph.FlowEnded:
		return Effect{Kind: EffectFlowEnd, Seq: e.Flow, Tag: uint64(e.Outcome)}
	case flowgraph.FlowSynced:
		return Effect{Kind: EffectFlowSync, Seq: e.Flow}
	case flowgraph.FsyncAwaited:
		return Effect{Kind: EffectEventBatch, Queue: model.ParkingID}
	case flowgraph.FlowAbandoned:
		return Effect{Kind: EffectFlowWarning, Note: e.ID, Tag: uint64(FlowAbandoned)}
	case flowgraph.FlowResultDropped:
		return Effect{Kind: EffectFlowWarning, Note: e.ID, Tag: uint64(FlowResultDropped)}
	case flowgraph.FlowTrimmed:
		return Effect{Kind: EffectFlowWarning, Note: e.ID, Tag: uint64(FlowTrimmed)}
	case flowgraph.FreeMessage:
	}
	return Effect{Kind: EffectFree, Ref: e.Ref}
}

// AppendFlowCancel appends a command that cancels a flow. The answer is AnswerOK or AnswerAbsent.
func AppendFlowCancel(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(append(model.AppendHeader(dst, model.CmdFlow, at), model.FlowOpCancel))
}

// AppendFlowLose appends a command that tells the flows that a queue of another Raft group was deleted.
func AppendFlowLose(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(append(model.AppendHeader(dst, model.CmdFlow, at), model.FlowOpQueueDeleted), uint64(queue))
}

// applyFlow is Apply for the commands of flows. r is behind the header.
func (m *Machine) applyFlow(kind model.CommandKind, ref logapi.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	if kind == model.CmdEventBatch {
		return m.takeEventBatch(ref, r, out)
	}
	if kind == model.CmdLocalEvents {
		return m.takeLocalEvents(r, out)
	}
	if kind == model.CmdFlowRecovery {
		return Applied{Answer: m.recoverFlow(r)}, out
	}
	if kind == model.CmdFlowAdd {
		a, messages := flowgraph.DecodeAddition(ref, r)
		mustDecode(kind, r.Done())
		for i := range messages {
			head, _ := flowgraph.DecodeStepHead(new(wire.NewReader([]byte(messages[i].Head))))
			m.sawAMQP.note(&head)
			if !m.rules.measuresAllBodies() {
				messages[i].Overhead = 0
			}
		}
		return m.addSteps(&a, messages, out)
	}
	switch op := r.Byte(); op {
	case model.FlowOpCancel:
		key := model.DecodeIDKey(r)
		mustDecode(kind, r.Done())
		if g := m.graph(); g == nil || !g.Cancel(m.Now, key) {
			res.Answer.Code = AnswerAbsent
		}
	case model.FlowOpQueueDeleted:
		id := model.QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if g := m.graph(); g != nil {
			g.QueueDeleted(id)
		}
	case model.FlowOpBatchDelivered:
		from, number := model.QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(kind, r.Done())
		out = m.queue(from).batchDelivered(number, out)
	default:
		mustDecode(kind, wire.ErrMalformed)
	}
	return res, out
}

// graph returns the flows for a command that may change them, or nil if m has never had one.
func (m *Machine) graph() *flowgraph.Graph {
	q := m.queue(model.ParkingID)
	if q == nil || q.flows == nil {
		return nil
	}
	q.listFlows()
	return q.flows.Graph()
}

// addSteps carries out all of an addition or nothing.
func (m *Machine) addSteps(a *flowgraph.Addition, messages []flowgraph.StepMessage, out []Effect) (res Applied, _ []Effect) {
	home := m.queue(model.ParkingID)
	if home == nil || m.Role == RoleAll && slices.ContainsFunc(messages, func(s flowgraph.StepMessage) bool {
		return m.Queues[s.Queue] == nil
	}) {
		res.Answer.Code = AnswerTargetGone
		return res, out
	}
	if seals := home.sealsAgainst(messages); len(seals) > 0 {
		res.Answer = logapi.Answer{Code: AnswerTargetGone, Data: appendSeals(nil, seals...)}
		return res, out
	}
	home.flowState().MakeGraph()
	a.Recoverable = a.Recoverable || m.rules.recoversFlows()
	added, err := m.graph().Add(m.Now, a, messages)
	switch {
	case errors.Is(err, flowgraph.ErrStale):
		res.Answer.Code = AnswerStale
	case err != nil:
		res.Answer = logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}
	}
	res.Kept = added
	return res, out
}

// noteDeletedQueues tells the flows of a single process which of their queues have been deleted.
func (m *Machine) noteDeletedQueues() {
	if m.Role != RoleAll {
		return
	}
	if g := m.graph(); g != nil {
		for _, o := range m.Queues[model.ParkingID].flows.Outboxes() {
			if m.Queues[o.To()] == nil && !m.isTransient(o.To()) {
				g.QueueDeleted(o.To())
			}
		}
	}
}

// noteLostLetters is noteDeletedQueues after a change of the topology, which may have removed transient queues with dead letters of steps.
func (m *Machine) noteLostLetters() {
	if m.Role != RoleAll || !m.TracksJobs() {
		return
	}
	for _, o := range m.Queues[model.ParkingID].flows.Outboxes() {
		if o.HasCopies() && m.Queues[o.To()] == nil && !m.isTransient(o.To()) {
			m.graph().QueueDeleted(o.To())
		}
	}
}

// graph returns the flows, or nil. Only ParkingQueue has any, and only it answers the queries in this file.
func (q *Queue) graph() *flowgraph.Graph { return q.flows.Graph() }

// HadFlows reports whether a flow was ever started. q is ParkingQueue.
func (q *Queue) HadFlows() bool { return q.graph() != nil }

// Flow returns the flow with an id.
func (q *Queue) Flow(id string, now model.Instant) (model.FlowStatus, bool) {
	return q.graph().Flow(id, now)
}

// Flows returns a page of flows, see flowgraph.Graph.Flows.
func (q *Queue) Flows(before uint64, filter model.FlowFilter, now model.Instant) (page []model.FlowStatus, next uint64) {
	return q.graph().Flows(before, filter, now)
}

// FlowSummary describes all flows. It returns nil if there never was one, and for any queue but ParkingQueue.
func (q *Queue) FlowSummary(now model.Instant) *model.FlowSummary { return q.graph().Summary(now) }

// Steps returns a page of the steps of the flow with a number. That flow must exist.
func (q *Queue) Steps(number uint64, query *model.StepQuery) model.StepPage {
	return q.graph().Steps(number, query)
}

// Compare compares an addition with the flow that has its id, see flowgraph.Graph.Compare.
func (q *Queue) Compare(a *model.FlowAddition, fingerprints []uint64, now model.Instant) (model.Comparison, error) {
	return q.graph().Compare(a, fingerprints, now)
}

// LargestFlow returns the id of the running flow that pins the most memory. HadFlows must be true.
func (q *Queue) LargestFlow() (id string) { return q.graph().LargestFlow() }

// maxActivitySlots is how many slots of unacked messages StepActivities scans. They have no index by number.
const maxActivitySlots = 1 << 16

// StepActivities returns the state in q of each named step of one run of a flow. newest is the latest command that has stored one of the
// messages. The cost depends on the number of steps, and not on the size of the flow or the queue.
func (q *Queue) StepActivities(flow string, run int64, steps []string, now model.Instant) (all []model.StepActivity, newest logapi.Ref) {
	ofQueue := model.StepActivity{Paused: q.Paused(), NoConsumer: q.consumers.Subscribed() == 0}
	limited := !q.Paused() && q.Deliverable(now) == 0
	limitedUntil := cmp.Or(q.RateLimitedUntil(now), q.GroupsOpen())
	key := flowgraph.RunKey(flow, run)
	all = make([]model.StepActivity, len(steps))
	describe := func(a *model.StepActivity, state model.State, e *Entry) {
		a.State = state
		a.Failures = int(e.Failures)
		a.Number = q.number(*e)
		a.LastError = q.lastError(e)
		a.GroupPaused = q.inPausedGroup(*e)
		newest = max(newest, e.Ref)
	}
	unacked := map[uint64][]int{} // the indexes in all, by seq; for lookup only
	var unindexed []int
	for i, name := range steps {
		a := &all[i]
		*a = ofQueue
		number, linked := q.flows.NumberOf(key, model.StepKeyOf(name))
		if !linked {
			continue
		}
		seq := q.seqOf(number)
		p, e, found := q.searchIndexed(seq)
		if !found {
			unacked[seq] = append(unacked[seq], i)
			unindexed = append(unindexed, i)
			continue
		}
		describe(a, p.State, &e)
		a.Due = p.At
		a.Suspended = q.isSuspended(&e)
		if p.State == model.StateReady && limited && !a.GroupPaused {
			a.Limited = true
			a.Due = limitedUntil
		}
	}
	if len(unindexed) == 0 {
		return all, newest
	}
	slots := q.ledger.Slots()
	if len(slots) > maxActivitySlots {
		slots = slots[:maxActivitySlots]
		for _, i := range unindexed {
			all[i].State = model.StateUnacked
		}
	}
	for _, dv := range slots {
		if dv == nil {
			continue
		}
		for _, i := range unacked[dv.Seq] {
			describe(&all[i], model.StateUnacked, &dv.Entry)
		}
	}
	return all, newest
}

// UnsentTo returns how many events of q, such as released steps, have yet to reach one queue.
func (q *Queue) UnsentTo(to model.QueueID) int {
	for _, o := range q.flows.Outboxes() {
		if o.To() == to {
			return o.Len()
		}
	}
	return 0
}

// An open flow is cancelled when its submitter has been silent for FlowOpenTimeout. During an outage no submitter can reach the broker. So
// from RulesFlowChecks on, that timeout restarts for all open flows when a broker begins to lead the log, or finds that the time has
// jumped.

// flowOutageGap is how late the timeout of an open flow must be noticed for that to count as an outage.
const flowOutageGap = model.Instant(10 * time.Second)

// resumeFlows restarts the timeout of all open flows.
func (m *Machine) resumeFlows() {
	if q := m.Queues[model.ParkingID]; m.rules.restartsOpenFlows() && q != nil {
		q.graph().Resume(m.Now)
	}
}

// resumeLateFlows is called when the time of m has jumped. It covers the outages that are not followed by a CmdOpen or CmdLead in time: a
// suspended process, a lost quorum, and commands of other nodes that precede the first command of a new leader. The clock of a test jumps
// without an outage, and is ignored.
func (m *Machine) resumeLateFlows() {
	q := m.Queues[model.ParkingID]
	if q == nil || q.graph() == nil || !m.Shared && !q.graph().RealTime() {
		return
	}
	if at, ok := q.graph().OpenTimeout(); ok && m.Now-at > flowOutageGap {
		m.resumeFlows()
	}
}

// hasCheckedFlows reports whether the snapshot needs checkedLayout.
func (m *Machine) hasCheckedFlows() bool {
	q := m.Queues[model.ParkingID]
	return q != nil && q.graph().Checked()
}

// The flows of a queue are in one of two sections: the plain one, or that of the extended format.

func (q *Queue) hasFlows() bool { return q.flows != nil && !q.flows.Extended() }

func (q *Queue) hasExtendedFlows() bool { return q.flows.Extended() }

// hasMeasuredSteps reports whether a step that is not in its queue has an overhead, which needs taggedLayout.
func (q *Queue) hasMeasuredSteps() (found bool) {
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) { found = found || m.Overhead != 0 })
	return found
}

// stepRefs yields the refs of the messages of the steps that are not in their queues yet, or are kept for a retry.
func (q *Queue) stepRefs(yield func(logapi.Ref)) {
	q.flows.EachMessage(q.Def.ID, func(m *flowgraph.StepMessage) {
		if m.Ref != 0 {
			yield(m.Ref)
		}
	})
}

func (q *Queue) viewFlows() func(*sectionWriter) {
	write := q.flows.View()
	return func(w *sectionWriter) { write(w.buf, w.room, w.moved) }
}

func (m *Machine) decodeFlows(q *Queue, r *wire.Reader, keep func(logapi.Ref)) {
	s := m.queue(q.Def.ID).flowState()
	q.listFlows()
	s.Decode(r, q.Def.ID, q.NextSeq, false, keep)
}

func (m *Machine) decodeExtendedFlows(q *Queue, r *wire.Reader, keep func(logapi.Ref)) {
	if q.flows != nil {
		r.Fail()
		return
	}
	s := m.queue(q.Def.ID).flowState()
	q.listFlows()
	s.Decode(r, q.Def.ID, q.NextSeq, true, keep)
	for id, tag := range s.Handlers {
		if !m.Holds(q.Def.ID, id, tag) {
			r.Fail()
		}
	}
}
