package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Salvager takes a machine through a log in which commands are missing, and loses no message that is intact.
//
// Up to the first missing command the machine does what it always does. Behind it the outcome of a command is uncertain: with one publish
// less, the next consumer gets other messages, and its acks would remove those. So from there on:
//
//   - Nothing is delivered, and nothing dies of its age, its failures or a limit.
//   - A command removes a message only if it is certain which one it means: by a verdict on a delivery from before, or with its queue. An
//     ack of all deliveries up to a tag is no such verdict, since some of them may have gone back.
//   - No step of a flow ends by a verdict, since steps that it has added may be missing.
//   - Each message that a command brings is taken in, whatever a limit or a deduplication says. That includes messages that were edited
//     or replayed.
//
// So messages may come again, and none is missing.
type Salvager struct {
	M        *Machine // the machine, as far as it has come
	afterGap bool
	known    model.QueueID            // queues with this id or a higher one were declared after the loss, so the id may mean another queue
	certain  map[model.QueueID]uint64 // for each queue that existed at the loss: this seq or a higher one may mean another message

	applied uint64   // sequence of the last command
	later   *Machine // what was declared at the newest checkpoint, if only that section of it can be read
	since   uint64   // sequence of the first command after that checkpoint

	Redelivered int // verdicts without effect: their messages come again
	Parked      int // messages that are parked, since their queue is not known
}

// NewSalvager returns a Salvager with a new machine.
func NewSalvager() *Salvager {
	return &Salvager{M: NewMachine(RoleAll, topology.New(topology.Limits{}))}
}

// BeginGap says that a range of the log is missing from here on.
func (s *Salvager) BeginGap() {
	if s.afterGap {
		return
	}
	if s.later != nil && s.applied < s.since {
		s.adopt()
	} else {
		s.since = 0
	}
	s.afterGap = true
	s.known = s.M.Topology.NextID()
	s.certain = make(map[model.QueueID]uint64)
	for _, q := range s.M.Order {
		s.certain[q.Def.ID] = q.NextSeq
		if a := &q.singleActive; q.Def.SingleActiveConsumer && a.count < math.MaxUint32-epochsLost {
			a.count += epochsLost
		}
	}
	s.suspend()
	_ = s.M.unpace(nil) // nothing dies now, so nothing is freed
	s.requeueSteps()
}

// suspend keeps all queues from delivering, and from ending messages by themselves. It is not known which messages would have been
// delivered, so none is too old, has failed too often or is one too many. The queues count as changed, as after an Update: what they hold
// may be beyond their limits.
func (s *Salvager) suspend() {
	t := s.M.Topology.Clone()
	for _, q := range s.M.Order {
		if def := q.Def; !q.salvaging && def.ID != model.ParkingID {
			t.MarkUpdated(def)
		}
		q.salvaging = true
		q.consumers.stop()
	}
	s.M.Topology = t
}

// UseCheckpoint keeps what the state in a damaged checkpoint says of queues and exchanges, if that can be read. since is the sequence of
// the first command after the checkpoint.
func (s *Salvager) UseCheckpoint(state []byte, since uint64) {
	r := wire.NewReader(state)
	if m, _, err := readHead(&r); err == nil && r.Err() == nil && m.Role == RoleAll {
		s.later = m
		s.since = since
	}
}

// adopt makes what was declared later the topology, so that messages find their queues by the ids in their commands. It changes nothing
// if a queue with messages would have to go, or to change, for that.
func (s *Salvager) adopt() {
	var gone []model.QueueDef
	for _, q := range s.M.Order {
		def, ok := s.later.Topology.QueueByID(q.Def.ID)
		if ok && def.Name == q.Def.Name && def.Settings.Equal(q.Def.Settings) {
			continue
		}
		if q.Size() > 0 {
			s.since = 0
			return
		}
		gone = append(gone, q.Def)
	}
	s.M.Clock = s.later.Clock
	_ = s.M.dropAll(gone, s.M.adopt(s.later.Topology, nil))
	for def := range s.later.Topology.Queues {
		if s.M.holds(def) && s.M.Queues[def.ID] == nil {
			q := newQueue(def)
			q.now = s.M.Now
			q.renew()
			s.M.add(q)
			s.M.arm(q)
		}
	}
}

// stop keeps all consumers from getting more.
func (r *consumerSet) stop() {
	for _, c := range r.all {
		c.prefetch = 0
		r.fix(c)
	}
}

// epochsLost is more than the number of epochs that a log can give between two checkpoints. By so much the epochs move on, so that none
// comes again.
const epochsLost = 1 << 20

// Apply is Machine.Apply for the command with a sequence. It returns how many references to the command the queues have taken.
func (s *Salvager) Apply(seq uint64, ref engine.Ref, cmd []byte, out []Effect) (int, []Effect) {
	s.applied = seq
	r := wire.NewReader(cmd)
	kind := model.CommandKind(r.Byte())
	at := model.Instant(r.Uint64())
	if s.afterGap {
		s.M.Now = max(s.M.Now, at+s.M.Ahead)
		if kind.HoldsMessage() {
			return s.salvageMessages(kind, ref, cmd, r, out)
		}
		if kind == model.CmdRecall {
			for _, c := range decodeRecalls(&r) {
				if q := s.M.queue(c.Queue); q != nil {
					out = q.recall(c, out) // else an ack of all deliveries up to a tag would include these
					q.consumers.stop()
					out = s.M.advance(q, out)
				}
			}
			return 0, out
		}
		if !s.applies(kind, r) || s.applied < s.since && kind.ChangesTopology() {
			return 0, out
		}
	}
	res, out := s.M.Apply(ref, cmd, out)
	if s.afterGap && res.Answer.Code == AnswerStale {
		s.Redelivered++
	}
	if s.afterGap && kind.ChangesTopology() {
		s.suspend() // includes queues that were declared just now
	}
	return res.Kept, out
}

// applies reports whether a command without messages is carried out as it is.
func (s *Salvager) applies(kind model.CommandKind, r wire.Reader) bool {
	// Others are carried out, or the machine does not know them and panics.
	//exhaustive:ignore
	switch kind {
	case model.CmdAttach, model.CmdTake, model.CmdRecall, model.CmdAckUpTo, model.CmdPurge, model.CmdForwarded, model.CmdQueueUpdate,
		model.CmdRetire, model.CmdPace, model.CmdCancel:
		return false
	case model.CmdDetach: // others may have been there, or the queue would go with it
		q := s.M.Queues[decodeDetach(&r).Queue]
		return q != nil && !q.Def.AutoDelete
	case model.CmdRemove:
		if r.Byte() != 0 { // it has a condition, and it is not known whether that held
			return false
		}
		s.renew()
	case model.CmdTick, model.CmdDeclare, model.CmdUpdate, model.CmdReconcile, model.CmdOpen:
		s.renew()
	case model.CmdPause:
		return model.QueueID(r.Uvarint()) < s.known
	}
	return true
}

// renew keeps queues from expiring, since it is not known when they were used.
func (s *Salvager) renew() {
	for _, q := range s.M.Order {
		if q.lifetime.begun {
			q.lifetime.since = s.M.Now
			q.now = s.M.Now
			s.M.arm(q)
		}
	}
}

// salvageMessages takes in the messages of a command.
func (s *Salvager) salvageMessages(kind model.CommandKind, ref engine.Ref, cmd []byte, r wire.Reader, out []Effect) (kept int, _ []Effect) {
	m := s.M
	// Others bring no message.
	//exhaustive:ignore
	switch kind {
	case model.CmdFlowAdd:
		return s.salvageSteps(ref, cmd, r, out)
	case model.CmdBlockedEnqueue:
		r.Uvarint()
		r.Bool()
	case model.CmdMove:
		source, seq := model.QueueID(r.Uvarint()), r.Uvarint()
		if seq >= s.certain[source] {
			break
		}
		q := m.queue(source)
		if q == nil {
			break
		}
		p, e, waits := q.search(seq)
		if !waits {
			break // it was moved before, or a verdict on a later delivery was taken for one on this message
		}
		if q.isStep(e) { // it runs again, since its flow would take its removal for a cancel
			return 0, out
		}
		kept, out = s.enqueue(ref, 0, uint32(len(cmd)), r, out)
		p, _, waits = q.search(seq)
		if !waits {
			return kept, out
		}
		if kept > 0 && p.State == model.StateDying {
			_, out = q.finishDeadLetter(seq, r, out)
		} else if kept > 0 {
			q.untrack(p)
			out = q.cancel(p, out) // its death is in the missing range
		}
		m.armAfterMove(q)
		return kept, out
	case model.CmdScheduleRun:
		c := model.DecodeScheduleRun(&r)
		if a := m.schedules.find(c.Schedule); a != nil && model.QueueID(c.Schedule) < s.known {
			if c.Due != a.Due && c.Next <= max(a.Due, a.Last) {
				return 0, out // this run has happened
			}
			a.Due = c.Next
			a.Asked = false
			if c.RunAt != 0 {
				a.Last = c.RunAt
				a.Fired++
			}
			m.schedules.refresh()
		}
		if c.Outcome != model.OutcomeHere {
			return 0, out
		}
	case model.CmdTransaction:
		x := model.DecodeTransaction(&r)
		mustDecode(kind, r.Done())
		if q := m.queue(x.Ack.Queue); x.Acks && q != nil {
			var code uint64
			code, out = q.settle(x.Ack, out)
			if code == AnswerStale {
				s.Redelivered++
			}
			out = m.advance(q, out)
		}
		for _, c := range x.Republished { // the acked message again: the id that its queues remember is its own
			if q := m.queue(c.Queue); q != nil && c.Part > 0 && int(c.Part) <= len(x.Parts) {
				q.ids.forget(q.keyOf(&x.Parts[c.Part-1].Attributes, x.Parts[c.Part-1].Rest))
			}
		}
		for i := range x.Parts {
			n := 0
			n, out = s.enqueue(ref, uint8(i+1), x.Parts[i].Size, x.Parts[i].Targets, out)
			kept += n
		}
		return kept, out
	case model.CmdChange:
		c := model.DecodeChange(&r)
		exact := c.Position.Number() < s.certain[c.Queue]
		if !c.What.HasMessage() {
			if !exact {
				return 0, out // it waits where it was
			}
			_, out = m.Apply(ref, cmd, out)
			return 0, out
		}
		if q := m.queue(c.Queue); !exact && q != nil {
			_, e, there := q.Locate(c.Position)
			exact = there && e.Ref == c.Ref && e.Part == 0 // in a transaction it could be another message
		}
		if exact && !s.isUncertain(r) {
			var res Applied
			res, out = m.Apply(ref, cmd, out)
			if res.Kept > 0 {
				return res.Kept, out
			}
		}
		if c.What == model.ChangeEdit { // what was edited is not there, but here it is whole
			return s.enqueue(ref, 0, uint32(len(cmd)), r, out, c.Queue)
		}
	}
	return s.enqueue(ref, 0, uint32(len(cmd)), r, out)
}

// isUncertain reports whether one of the queue ids with which r begins may mean another queue.
func (s *Salvager) isUncertain(r wire.Reader) bool {
	return slices.ContainsFunc(model.DecodeTargets(&r), func(id model.QueueID) bool { return id >= s.known })
}

// enqueue puts a message into its queues. r begins with their ids, and also names more of them. If it is uncertain which queue an id means,
// the message goes where its exchange sends it now, and else to ParkingQueue. size is that of the command or, for a part, what the queue
// is to count.
func (s *Salvager) enqueue(
	ref engine.Ref, part uint8, size uint32, r wire.Reader, out []Effect, also ...model.QueueID,
) (kept int, _ []Effect) {
	named := slices.Concat(also, model.DecodeTargets(&r))
	ids := slices.DeleteFunc(named, func(id model.QueueID) bool { return id >= s.known })
	astray := len(ids) < len(named)
	var e model.Envelope
	e.Decode(&r)
	mustDecode(model.CmdEnqueue, r.Err())
	if e.ReadyAt != 0 {
		s.M.onMachineTime(&e.Attributes)
	}
	if e.Flags&model.FlagDeaths == 0 && (e.Flags&model.FlagGivenID != 0 || s.M.rules >= RulesJobs) {
		e.Attributes.IDKey = model.KeyOf([]byte(e.IDText()))
	}
	if astray {
		found := []model.QueueID(nil)
		if e.Flags&model.FlagDeaths == 0 {
			headers, err := route.DecodeHeaders(e.Headers)
			if err == nil {
				found, _ = s.route(&e, headers) // an error: it goes to no queue
			}
		}
		found = slices.DeleteFunc(found, func(id model.QueueID) bool { return id < s.known })
		if len(found) == 0 {
			found = []model.QueueID{model.ParkingID}
			s.Parked++
		}
		ids = append(ids, found...)
	}
	e.Part = part
	if part == 0 {
		size = e.UncompressedSize(int(size))
	}
	for _, id := range ids {
		if q := s.M.queue(id); q != nil {
			if s.isDuplicate(q, e.Attributes.IDKey) {
				q.Count.Duplicates++
				continue
			}
			q.sawAMQP.note(&e.Attributes)
			q.enqueue(ref, size, &e.Attributes)
			if q.status != nil {
				q.track(model.KeyOf([]byte(e.IDText())))
				if q.Def.Status.List {
					q.setLabel(envelopeLabel(&e))
				}
			}
			if e.Flags&model.FlagDeaths != 0 {
				q.relinkDecoded(&e)
			}
			out = s.M.advance(q, out)
			kept++
		}
	}
	return kept, out
}

// route returns the queues that a message would go to now.
func (s *Salvager) route(e *model.Envelope, headers map[string]any) ([]model.QueueID, error) {
	m := model.Message{Exchange: string(e.Exchange), RoutingKey: string(e.RoutingKey), Headers: headers, GroupID: string(e.Group),
		ID: e.IDText()}
	if err := e.PropertiesAndKeys(&m); err != nil {
		return nil, err
	}
	return s.M.Topology.RouteMessage(&m)
}

// isDuplicate reports whether a publish with that id is certainly a duplicate: of a message from before the loss, whatever happened to that
// since.
func (s *Salvager) isDuplicate(q *Queue, key model.IDKey) bool {
	if key == (model.IDKey{}) || q.Def.Dedup.Window == 0 || q.Def.Dedup.OnDuplicate != model.IgnoreDuplicate {
		return false
	}
	id, ok := q.ids.find(key)
	return ok && id.seq < s.certain[q.Def.ID] && id.until > q.now
}

// ApplyCorrupt applies a corrupt command, if it is the publish of a usual message and the corruption can only be in fields that no queue
// looks at. ok tells whether it did. The message is in its queue then, and cannot be read. So it stays known which messages consumers got
// after it.
//
// The queues in the command count as intact if its exchange leads to them. That also confirms where the other fields begin. Messages with a
// priority level, a time or another attribute that a queue acts on are left out.
func (s *Salvager) ApplyCorrupt(ref engine.Ref, cmd []byte) (kept int, ok bool) {
	r := wire.NewReader(cmd)
	if s.afterGap || model.CommandKind(r.Byte()) != model.CmdEnqueue {
		return 0, false
	}
	at := model.Instant(r.Uint64()) + s.M.Ahead
	first, timed := btree.Min(s.M.timers)
	if at < s.M.Now-model.Instant(time.Hour) || at > s.M.Now+model.Instant(time.Hour) || timed && first.at <= max(at, s.M.Now) {
		return 0, false // the time is damaged, or something is due that may come first
	}
	ids := model.DecodeTargets(&r)
	for _, id := range ids {
		q := s.M.Queues[id]
		if q == nil || q.Def.Priorities > 1 || q.dedup().Enabled() || q.Def.Limited() {
			return 0, false
		}
	}
	var e model.Envelope
	e.Decode(&r)
	headers, err := route.DecodeHeaders(e.Headers)
	if r.Err() != nil || err != nil || e.Flags&^(model.FlagGivenID|model.FlagTimestamp|model.FlagHeaders|model.FlagCompressed) != 0 {
		return 0, false
	}
	found, err := s.route(&e, headers)
	slices.Sort(found)
	slices.Sort(ids)
	if err != nil || len(ids) == 0 || !slices.Equal(found, ids) {
		return 0, false
	}
	whole := slices.Clone(cmd)
	clear(whole[1:model.CommandHeader]) // the next command says how late it is
	res, _ := s.M.Apply(ref, whole, nil)
	return res.Kept, true
}

// Discard removes the messages for which read returns an error, whatever their state. It reports each to lost, and to free what no queue
// refers to any more.
func (s *Salvager) Discard(read func(*model.Item) error, lost func(queue string, m *model.Item), free func(engine.Ref)) {
	var out []Effect
	s.discardSteps(read, lost, free)
	for _, q := range s.M.Order {
		for m := range q.Messages {
			if read(&m) == nil {
				continue
			}
			lost(q.Def.Name, &m)
			s.M.queue(q.Def.ID).consumers.stop() // a consumer that held the message has room now
			q.untrack(m.Position)
			out = q.cancel(m.Position, out[:0])
			for j := range out {
				if out[j].Kind == EffectFree {
					free(out[j].Ref)
				}
			}
		}
	}
}
