package machine

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Machine is the state of one replica: what is declared, and the queues. Only Apply changes it, by one command of the log at a time. It is
// deterministic: equal commands give equal states, answers and effects. One goroutine at a time may call its methods.
//
// Invariants, tested by Check:
//  1. Order holds the queues of the topology that are here, by ascending id. Queues finds each of them by its id. The topology of a
//     group is empty.
//  2. A queue in which something becomes due has a timer no later than that.
//  3. Every consumer belongs to the session of the last CmdOpen, or to that of a node.
//  4. Each queue weighs what it did when it was weighed last, or is listed, once, to be weighed.
//  5. Only a shared machine has members, in the order of their nodes, with sessions that were given.
//  6. The Raft group of a queue exists, and was given that queue.
type Machine struct {
	Role Role
	Now  model.Instant // the time of the machine, see Clock
	Clock
	session      uint32
	rules        Rules
	Shared       bool // every node proposes, see nodesessions.go
	members      members
	Topology     *topology.Topology // what is declared; a change replaces it
	placed       model.QueueID      // with RoleGroup: no queue up to this one is added any more
	receipts     receipts
	senders      senders
	sawAMQP      amqpFlag
	agenda       agenda
	Queues       map[model.QueueID]*Queue // for look-up only, never walked
	last         *Queue                   // the queue that was found last, or nil: the next command is often for the same
	Order        []*Queue                 // all queues, by ascending id
	timers       *btree.Tree[timer]
	woken        model.Instant // the time in the last EffectWake
	waitsForWall bool          // a message may wait for a time of day, see WaitsForWallClock
	schedules    schedules
	memory       memoryTracker
	pace         pace
	pendingFrees []*pendingFree // what is left of purged and deleted queues; no part of the state
	step         int            // how many messages a command frees at once; 0: stepLimit

	correction  correction // no part of the state
	draft       *Draft     // likewise; nil: none
	undrafted   int
	Steps       Steps
	uninspected int // commands since the last Check, see inspect

	merged        bool // by Merge, so refs address the logs of Raft groups, and no step may move to its queue; no part of the state
	readsSections bool // only while a snapshot with sectionsLayout is read
	readsJobs     bool // likewise, with jobsLayout

	Deleted model.Activity // what was not collected from queues when they were deleted; no part of the state
}

// Role says what a machine holds.
type Role byte

const (
	RoleAll      Role = iota // what is declared, and all queues but the transient: the one log of OneShard
	RoleMetadata             // only what is declared: log 1 of ShardPerQueue
	RoleQueue                // one queue: the other logs of ShardPerQueue, and the replicas in memory
	RoleGroup                // the queues that the metadata group of a cluster has put there, see placement.go
)

// Declares reports whether a machine holds what is declared.
func (r Role) Declares() bool { return r == RoleAll || r == RoleMetadata }

// NewMachine returns a machine with empty queues. topology is what is declared: for a new log, that of New. NewQueueMachine is
// for RoleQueue.
func NewMachine(role Role, topology *topology.Topology) *Machine {
	m := &Machine{Role: role, Topology: topology, Queues: make(map[model.QueueID]*Queue), timers: newTimers()}
	m.populate()
	return m
}

// NewQueueMachine returns a machine with RoleQueue, which holds the queue def and no messages. The seqs of its messages begin with
// firstSeq. That is 1 except where they must differ from the seqs of another machine.
func NewQueueMachine(def model.QueueDef, firstSeq uint64) *Machine {
	m := NewMachine(RoleQueue, topology.OfQueue(def))
	m.Order[0].NextSeq = firstSeq
	return m
}

// populate makes the queues of the topology that belong here. They are empty.
func (m *Machine) populate() {
	if m.Role == RoleMetadata {
		return
	}
	for def := range m.Topology.Queues {
		if m.holds(def) {
			m.add(newQueue(def))
		}
	}
}

// holds reports whether the messages of a queue are in this machine.
func (m *Machine) holds(def model.QueueDef) bool {
	return m.Role == RoleQueue || m.Role == RoleAll && !def.Transient
}

// create adds a queue that begins now.
func (m *Machine) create(q *Queue) {
	q.now = m.Now
	q.renew()
	m.add(q)
	m.arm(q)
}

func (m *Machine) add(q *Queue) {
	m.Queues[q.Def.ID] = q
	q.rules = m.rules
	q.senders = &m.senders
	q.sawAMQP = &m.sawAMQP
	q.agenda = &m.agenda
	if q.flows != nil { // it comes from another machine
		q.flowsListed = false
		q.listFlows()
	}
	i, _ := slices.BinarySearchFunc(m.Order, q, func(a, b *Queue) int { return cmp.Compare(a.Def.ID, b.Def.ID) })
	m.Order = slices.Insert(m.Order, i, q)
}

// Applied is the result of one command: the answer, and how many references to the command the queues have taken. The log must keep the
// command until as many EffectFree have come for it.
type Applied struct {
	Answer engine.Answer
	Kept   int
}

// Apply carries out the command that the log holds at ref, and appends to out what the broker must do. The machine keeps no reference to
// cmd. A command that it does not know, or cannot decode, comes from a bug or from a newer version. Apply then panics with a NewerCommand
// or an Undecodable, since the process must stop rather than guess.
func (m *Machine) Apply(ref engine.Ref, cmd []byte, out []Effect) (Applied, []Effect) {
	r := wire.NewReader(cmd)
	kind := model.CommandKind(r.Byte())
	at := model.Instant(r.Uint64())
	//exhaustive:ignore
	switch kind { // their clock applies to their own time already
	case model.CmdOpen:
		m.Ahead = aheadOfOpen(r, m.Ahead)
	case model.CmdLead:
		m.Ahead = aheadOfLead(r)
	}
	before := m.Now
	m.Now = max(m.Now, at+m.Ahead)
	if m.Now-before > outageGap {
		m.resumeLateFlows()
	}
	m.pace.left = m.pace.step
	var res Applied
	switch kind {
	case model.CmdEnqueue:
		res, out = m.enqueue(ref, len(cmd), &r, arrivesNew, out)
	case model.CmdSettle:
		c := model.DecodeSettle(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			res.Answer.Code, out = q.settle(c, out)
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdAckUpTo:
		c := decodeAckUpTo(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			var n uint64
			n, out = q.ackUpTo(c.Consumer, c.Tag, out)
			res.Answer.Code = AnswerNumber + n
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdAcks:
		l := decodeAcks(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(l.queue); q != nil {
			for tag, slot := range l.All {
				_, out = q.ack(l.consumer, tag, slot, "", out)
			}
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdAttach:
		c := decodeAttach(&r)
		mustDecode(kind, r.Done())
		res.Answer.Code, out = m.attach(c, out)
	case model.CmdDetach:
		c := decodeDetach(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(c.Queue); q != nil {
			out = q.detach(c.Consumer, c.Failed, out)
			out = m.advance(q, out)
		}
	case model.CmdCancel:
		out = m.cancelConsumer(&r, out)
	case model.CmdTake:
		c := decodeTake(&r)
		mustDecode(kind, r.Done())
		res.Answer, out = m.take(c, out)
	case model.CmdTick:
		if r.Len() > 0 {
			offset, since := decodeDifference(&r), model.Instant(0)
			if r.Len() > 0 {
				since = model.Instant(r.Uint64())
			}
			mustDecode(kind, r.Done())
			out = m.setWall(offset, since, out)
		}
		mustDecode(kind, r.Done())
		out = m.tick(out)
	case model.CmdRecall:
		list := decodeRecalls(&r)
		mustDecode(kind, r.Done())
		out = m.recall(list, out)
	case model.CmdOpen:
		lost := r.Bool()
		if r.Len() > 0 {
			c := decodeClock(&r)
			mustDecode(kind, r.Done())
			out = m.setWall(c.Offset, 0, out)
		}
		mustDecode(kind, r.Done())
		out = m.open(lost, out)
		res.Answer.Code = AnswerNumber + uint64(m.session)
	case model.CmdLead, model.CmdMember, model.CmdDropSession, model.CmdPrepare, model.CmdPlace, model.CmdTransfer, model.CmdForget,
		model.CmdSeal, model.CmdRemoveSealed, model.CmdUnseal:
		res, out = m.applyShared(ref, cmd, &r, out)
	case model.CmdPace:
		m.pace.step = decodeStep(&r)
		mustDecode(kind, r.Done())
	case model.CmdRules:
		rules := decodeRules(&r)
		mustDecode(kind, r.Done())
		if !m.Shared || rules > m.rules { // the command of a former leader may come late
			m.SetRules(rules)
		}
	case model.CmdDeclare:
		res.Answer, out = m.declare(m.draftOf(cmd), out)
	case model.CmdReconcile:
		res.Answer, out = m.reconcile(m.draftOf(cmd), out)
	case model.CmdRemove:
		res.Answer, out = m.remove(m.draftOf(cmd), out)
	case model.CmdMove:
		res, out = m.move(ref, len(cmd), &r, out)
	case model.CmdBlockedEnqueue:
		res, out = m.blockedEnqueue(ref, len(cmd), &r, out)
	case model.CmdForwarded:
		id, seq := model.QueueID(r.Uvarint()), r.Uvarint()
		where := r
		decodeWhere(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(id); q != nil {
			_, out = q.finishDeadLetter(seq, where, out)
			m.armAfterMove(q)
		}
	case model.CmdChange:
		res, out = m.change(ref, len(cmd), &r, out)
	case model.CmdProgress:
		res.Answer.Code, out = m.saveProgress(&r, out)
	case model.CmdPause:
		res.Answer, out = m.pause(&r, out)
	case model.CmdPurge:
		id := model.QueueID(r.Uvarint())
		mustDecode(kind, r.Done())
		if q := m.queue(id); q != nil {
			var n uint64
			n, out = m.purge(q, out)
			res.Answer.Code = AnswerNumber + n
			out = m.advance(q, out)
		} else {
			res.Answer.Code = AnswerGone
		}
	case model.CmdTransaction:
		g := model.DecodeTransaction(&r)
		mustDecode(kind, r.Done())
		res, out = m.transaction(ref, &g, out)
	case model.CmdUpdate:
		session, d, inSteps := model.SessionID(r.Uint64()), decodeUpdated(&r), decodeEvictInSteps(&r)
		mustDecode(kind, r.Done())
		switch d := d.(type) {
		case model.Settings:
			res.Answer, out = m.update(session, d, inSteps, out)
		case model.Schedule:
			res.Answer, out = m.updateSchedule(d, out)
		}
	case model.CmdQueueUpdate:
		id, revision, d, inSteps := model.QueueID(r.Uvarint()), r.Uvarint(), decodeOneQueue(&r), decodeEvictInSteps(&r)
		mustDecode(kind, r.Done())
		res.Answer, out = m.updateQueue(id, revision, d, inSteps, out)
	case model.CmdRetire:
		res.Answer, out = m.retireNamed(&r, out)
	case model.CmdScheduleRun:
		res, out = m.runSchedule(ref, len(cmd), &r, out)
	case model.CmdFlowAdd, model.CmdFlow, model.CmdEventBatch:
		res, out = m.applyFlow(kind, ref, &r, out)
	default:
		panic(NewerCommand(kind))
	}
	if len(m.agenda) > 0 {
		out = m.runFlows(out)
	}
	if len(m.pendingFrees) > 0 {
		limit := m.atOnce()
		if m.pace.step > 0 {
			limit = min(limit, paceStep)
		}
		if kind != model.CmdTick {
			limit = min(limit, freePerCommand)
		}
		out = m.freePending(limit, out)
	}
	out = m.wake(out)
	if invariant.Costly {
		m.inspect()
	}
	return res, out
}

// applyShared is Apply for the commands that only clusters have. r is behind the header.
func (m *Machine) applyShared(ref engine.Ref, cmd []byte, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	//exhaustive:ignore
	switch model.CommandKind(cmd[0]) {
	case model.CmdLead:
		out = m.lead(r, out)
		res.Answer.Code = AnswerNumber + uint64(m.session)
	case model.CmdMember:
		res.Answer.Code, out = m.member(r, KnowsTime(cmd), out)
	case model.CmdDropSession:
		out = m.dropSession(r, out)
	case model.CmdPrepare:
		m.prepare(r)
	case model.CmdPlace:
		out = m.place(r, out)
	case model.CmdTransfer:
		res, out = m.transfer(ref, len(cmd), r, out)
	case model.CmdForget:
		m.receipts.forget(r)
	case model.CmdSeal:
		res.Answer, out = m.seal(r, out)
	case model.CmdRemoveSealed:
		res.Answer, out = m.removeSealed(r, out)
	case model.CmdUnseal:
		out = m.unseal(r, out)
	}
	return res, out
}

// NewerCommand is the panic of Apply at a command of a kind that it does not know.
type NewerCommand model.CommandKind

func (k NewerCommand) Error() string {
	return fmt.Sprintf("bourse: command of unknown kind %d: the log was written by a newer version", byte(k))
}

// Undecodable is the panic of Apply at a command of a known kind that does not decode.
type Undecodable struct {
	kind model.CommandKind
	err  error
}

func (u Undecodable) Error() string {
	return fmt.Sprintf("bourse: command of kind %d does not decode: %v", u.kind, u.err)
}

func mustDecode(kind model.CommandKind, err error) {
	if err != nil {
		panic(Undecodable{kind, err})
	}
}

// queue returns the queue with an id, with its time set to now; nil if it is gone.
func (m *Machine) queue(id model.QueueID) *Queue {
	q := m.last
	if q == nil || q.Def.ID != id {
		q = m.Queues[id]
		if q == nil {
			return nil
		}
		m.last = q
	}
	q.share = m.pace.share()
	q.now = m.Now
	m.markMemoryStale(q)
	return q
}

// advance ends a command on q: what is due happens, a consumer becomes the active one if the queue needs one, ready messages go to
// consumers with room, and the timer is set.
func (m *Machine) advance(q *Queue, out []Effect) []Effect {
	q.share = m.pace.share()
	if q.share > 0 {
		out = m.touchPaced(q, out)
	} else {
		out = q.expireNoWait(q.dispatch(q.elect(q.expire(out))))
	}
	if q.eviction.inSteps {
		q.endEviction()
	}
	m.arm(q)
	return out
}

// enqueue puts a message into the queues that the command names.
func (m *Machine) enqueue(ref engine.Ref, size int, r *wire.Reader, how arrival, out []Effect) (Applied, []Effect) {
	// The ids come before the attributes, so if there are several they are read twice.
	n := r.Count(1)
	var id uint64
	var ids wire.Reader
	if n == 1 {
		id = r.Uvarint()
	} else {
		ids = *r
		for range n {
			r.Uvarint()
		}
	}
	var a model.Attributes
	a.Decode(r)
	mustDecode(model.CmdEnqueue, r.Err())
	if a.ReadyAt != 0 {
		m.onMachineTime(&a)
	}
	plain := a.UncompressedSize(size)
	if how == arrivesNew && a.Flags&model.FlagDeaths != 0 {
		how = arrivesAgain
	}
	var res Applied
	taken := 0 // queues that have the message, or had it before
	duplicates := uint64(0)
	var refused []Refusal
	for range n {
		if n > 1 {
			id = ids.Uvarint()
		}
		q := m.queue(model.QueueID(id))
		if q == nil {
			continue
		}
		before := q.Count.Duplicates
		if q.Def.Limited() || q.holdsPublishes() {
			var no Refusal
			var kept int
			kept, no, out = m.acceptLimited(q, ref, plain, &a, r, how, out)
			if no.Why != 0 {
				refused = append(refused, no)
				continue
			}
			taken++
			res.Kept = res.Kept + kept
			duplicates = duplicates + q.Count.Duplicates - before
			continue
		}
		taken++
		var kept int
		kept, out = q.accept(ref, plain, &a, r, out)
		res.Kept = res.Kept + kept
		duplicates = duplicates + q.Count.Duplicates - before
		out = m.advance(q, out)
	}
	switch {
	case len(refused) > 0:
		res.Answer = refusedAnswer(taken, refused)
	case taken > 0:
		res.Answer.Code = AnswerOK
		if duplicates == uint64(taken) {
			res.Answer.Data = duplicateData
		}
	default:
		res.Answer.Code = AnswerGone
	}
	return res, out
}

// take delivers one message to a consumer, whatever its prefetch. The answer holds the delivery.
func (m *Machine) take(c Take, out []Effect) (engine.Answer, []Effect) {
	out = m.deleteExpired(out)
	q := m.queue(c.Queue)
	if q == nil || q.lifetime.deleteReason != DeleteNone {
		return engine.Answer{Code: AnswerGone}, out
	}
	out = q.expire(out)
	holder := q.consumers.find(c.Consumer)
	if holder == nil || holder.requeue.detaches() {
		return engine.Answer{Code: AnswerStale}, m.advance(q, out) // what became due above goes to other consumers
	}
	revived := q.horizon() < q.now
	q.markUsed()
	if revived {
		out = q.expire(out)
	}
	if q.deliveryBlocked() || q.Def.RefusesGet() {
		return engine.Answer{Code: AnswerHeld}, m.advance(q, out)
	}
	if q.share > 0 && q.deliveryMustWait() {
		return engine.Answer{Code: AnswerLater}, m.advance(q, out)
	}
	if !q.servable() {
		return engine.Answer{Code: AnswerEmpty}, m.advance(q, out)
	}
	out = q.deliverNext(holder, out)
	e := out[len(out)-1] // the delivery goes into the answer instead
	out = m.advance(q, out[:len(out)-1])
	return engine.Answer{Code: AnswerOK, Data: e.appendTo(nil)}, out
}

// open starts a new session: all consumers are gone but those of nodes, and the messages that they held come back. If the consumers were
// lost, each message has failed once more.
func (m *Machine) open(lost bool, out []Effect) []Effect {
	m.session++
	m.resumeFlows()
	if !m.Shared {
		out = m.unpace(out)
	}
	if m.Role.Declares() && !m.Shared { // the transient queues of a cluster end with a session or a consumer
		if next := m.Topology.WithoutTransient(); next != m.Topology {
			m.Topology = next
			out = append(out, Effect{Kind: EffectTopology})
		}
	}
	m.keepAwaited(m.Now)
	for _, q := range m.Order {
		q = m.queue(q.Def.ID)
		out = q.detachAll(func(c model.ConsumerID) bool { return !c.OfNode() }, lost, out)
		q.beginLifetime()
		out = m.advance(q, out)
	}
	return m.deleteExpired(out)
}

// Lead appends the effects that the broker must carry out when it begins to lead this log: all that was ordered before and is not done.
func (m *Machine) Lead(out []Effect) []Effect {
	return m.LeadInSteps(out, func(out []Effect) []Effect { return out })
}

// LeadInSteps is Lead, and calls pause with the effects so far after each step of dying messages. Other methods of m may be called then.
func (m *Machine) LeadInSteps(out []Effect, pause func([]Effect) []Effect) []Effect {
	n := 0
	for _, q := range slices.Clone(m.Order) {
		for from, more := uint64(0), q.dying != nil; more && !q.dropped; {
			more = false
			btree.AscendGreaterOrEqual(q.dying, dying{Entry: Entry{Seq: from}}, func(d dying) bool {
				out = append(out, q.forwardEffect(d))
				from = d.Seq + 1
				n = n + 1
				more = n%paceStep == 0
				return !more
			})
			if more {
				out = pause(out)
			}
		}
		if q.lifetime.deleteReason != DeleteNone {
			out = append(out, q.retireEffect())
		}
		out = q.leadFlows(out)
	}
	m.woken = 0
	out = m.schedules.lead(out)
	if m.Role.Declares() {
		out = append(out, Effect{Kind: EffectTopology})
	}
	return m.wake(out)
}
