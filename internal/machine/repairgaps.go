package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/route"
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
	M       *Machine // the machine, as far as it has come
	lost    bool
	known   QueueID            // queues with this id or a higher one were declared after the loss, so the id may mean another queue
	certain map[QueueID]uint64 // for each queue that existed at the loss: this seq or a higher one may mean another message

	applied uint64   // sequence of the last command
	later   *Machine // what was declared at the newest checkpoint, if only that section of it can be read
	since   uint64   // sequence of the first command after that checkpoint

	Again    int // verdicts without effect: their messages come again
	Homeless int // messages that are parked, since their queue is not known
}

// NewSalvager returns a Salvager with a new machine.
func NewSalvager() *Salvager { return &Salvager{M: NewMachine(RoleAll, NewTopology(TopologyLimits{}))} }

// Begin says that a range of the log is missing from here on.
func (s *Salvager) Begin() {
	if s.lost {
		return
	}
	if s.later != nil && s.applied < s.since {
		s.adopt()
	} else {
		s.since = 0
	}
	s.lost = true
	s.known = s.M.Topology.nextID
	s.certain = make(map[QueueID]uint64)
	for _, q := range s.M.Order {
		s.certain[q.Def.ID] = q.NextSeq
		if a := &q.singleActive; q.Def.SingleActiveConsumer && a.count < math.MaxUint32-epochsLost {
			a.count += epochsLost
		}
	}
	s.spare()
	_ = s.M.unpace(nil) // nothing dies now, so nothing is freed
	s.requeueSteps()
}

// spare keeps all queues from delivering, and from ending messages by themselves. It is not known which messages would have been delivered,
// so none is too old, has failed too often or is one too many. The queues count as changed, as after an Update: what they hold may be
// beyond their limits.
func (s *Salvager) spare() {
	t := s.M.Topology.clone()
	for _, q := range s.M.Order {
		if def := q.Def; !q.spares && def.ID != ParkingID {
			t.putUpdated(&def, updated{def.ID, t.Revision(def.ID) + 1, t.Declared(def)})
		}
		q.spares = true
		q.roster.stop()
	}
	s.M.Topology = t
}

// Remember keeps what the state in a damaged checkpoint says of queues and exchanges, if that can be read. since is the sequence of the
// first command after the checkpoint.
func (s *Salvager) Remember(state []byte, since uint64) {
	r := wire.NewReader(state)
	if m, _, err := readHead(&r); err == nil && r.Err() == nil && m.Role == RoleAll {
		s.later = m
		s.since = since
	}
}

// adopt makes what was declared later the topology, so that messages find their queues by the ids in their commands. It changes nothing
// if a queue with messages would have to go, or to change, for that.
func (s *Salvager) adopt() {
	var gone []QueueDef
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
func (r *roster) stop() {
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
	kind := CommandKind(r.Byte())
	at := Instant(r.Uint64())
	if s.lost {
		s.M.Now = max(s.M.Now, at+s.M.Ahead)
		if kind.Brings() {
			return s.bring(kind, ref, cmd, r, out)
		}
		if kind == CmdRecall {
			for _, c := range decodeRecalls(&r) {
				if q := s.M.at(c.Queue); q != nil {
					out = q.recall(c, out) // else an ack of all deliveries up to a tag would include these
					q.roster.stop()
					out = s.M.touch(q, out)
				}
			}
			return 0, out
		}
		if !s.heeds(kind, r) || s.applied < s.since && kind.declares() {
			return 0, out
		}
	}
	res, out := s.M.Apply(ref, cmd, out)
	if s.lost && res.Answer.Code == AnswerStale {
		s.Again++
	}
	if s.lost && kind.declares() {
		s.spare() // includes queues that were declared just now
	}
	return res.Kept, out
}

// heeds reports whether a command without messages is carried out as it is.
func (s *Salvager) heeds(kind CommandKind, r wire.Reader) bool {
	// Others are carried out, or the machine does not know them and panics.
	//exhaustive:ignore
	switch kind {
	case CmdAttach, CmdTake, CmdRecall, CmdAckUpTo, CmdPurge, CmdForwarded, CmdQueueUpdate, CmdRetire, CmdPace, CmdCancel:
		return false
	case CmdDetach: // others may have been there, or the queue would go with it
		q := s.M.Queues[decodeDetach(&r).Queue]
		return q != nil && !q.Def.AutoDelete
	case CmdRemove:
		if r.Byte() != 0 { // it has a condition, and it is not known whether that held
			return false
		}
		s.renew()
	case CmdTick, CmdDeclare, CmdUpdate, CmdReconcile, CmdOpen:
		s.renew()
	case CmdPause:
		return QueueID(r.Uvarint()) < s.known
	}
	return true
}

// declares reports whether a command changes the topology.
func (k CommandKind) declares() bool {
	return k == CmdDeclare || k == CmdRemove || k == CmdUpdate || k == CmdReconcile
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

// bring takes in the messages of a command.
func (s *Salvager) bring(kind CommandKind, ref engine.Ref, cmd []byte, r wire.Reader, out []Effect) (kept int, _ []Effect) {
	m := s.M
	// Others bring no message.
	//exhaustive:ignore
	switch kind {
	case CmdFlowAdd:
		return s.bringSteps(ref, cmd, r, out)
	case CmdEnter:
		r.Uvarint()
		r.Bool()
	case CmdMove:
		source, seq := QueueID(r.Uvarint()), r.Uvarint()
		if seq >= s.certain[source] {
			break
		}
		q := m.at(source)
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
		kept, out = s.take(ref, 0, uint32(len(cmd)), r, out)
		p, _, waits = q.search(seq)
		if !waits {
			return kept, out
		}
		if kept > 0 && p.State == StateDying {
			_, out = q.moved(seq, r, out)
		} else if kept > 0 {
			q.untrack(p)
			out = q.cancel(p, out) // its death is in the missing range
		}
		m.armAfterMove(q)
		return kept, out
	case CmdFire:
		c := DecodeFire(&r)
		if a := m.schedules.find(c.Schedule); a != nil && QueueID(c.Schedule) < s.known {
			if c.Due != a.Due && c.Next <= max(a.Due, a.Last) {
				return 0, out // this run has happened
			}
			a.Due = c.Next
			a.Asked = false
			if c.Fire != 0 {
				a.Last = c.Fire
				a.Fired++
			}
			m.schedules.look()
		}
		if c.Outcome != OutcomeHere {
			return 0, out
		}
	case CmdTransaction:
		x := decodeTransaction(&r)
		mustDecode(kind, r.Done())
		if q := m.at(x.loan.Queue); x.ack && q != nil {
			var code uint64
			code, out = q.settle(x.loan, out)
			if code == AnswerStale {
				s.Again++
			}
			out = m.touch(q, out)
		}
		for _, c := range x.again { // the acked message again: the id that its queues remember is its own
			if q := m.at(c.Queue); q != nil && c.Part > 0 && int(c.Part) <= len(x.parts) {
				q.ids.forget(q.keyOf(&x.parts[c.Part-1].attributes, x.parts[c.Part-1].rest))
			}
		}
		for i := range x.parts {
			n := 0
			n, out = s.take(ref, uint8(i+1), x.parts[i].size, x.parts[i].targets, out)
			kept += n
		}
		return kept, out
	case CmdChange:
		c := decodeChange(&r)
		exact := c.Position.Number() < s.certain[c.Queue]
		if !c.What.hasMessage() {
			if !exact {
				return 0, out // it waits where it was
			}
			_, out = m.Apply(ref, cmd, out)
			return 0, out
		}
		if q := m.at(c.Queue); !exact && q != nil {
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
		if c.What == ChangeEdit { // what was edited is not there, but here it is whole
			return s.take(ref, 0, uint32(len(cmd)), r, out, c.Queue)
		}
	}
	return s.take(ref, 0, uint32(len(cmd)), r, out)
}

// isUncertain reports whether one of the queue ids with which r begins may mean another queue.
func (s *Salvager) isUncertain(r wire.Reader) bool {
	return slices.ContainsFunc(decodeIDList(&r), func(id QueueID) bool { return id >= s.known })
}

// take puts a message into its queues. r begins with their ids, and also names more of them. If it is uncertain which queue an id means,
// the message goes where its exchange sends it now, and else to ParkingQueue. size is that of the command or, for a part, what the queue
// is to count.
func (s *Salvager) take(
	ref engine.Ref, part uint8, size uint32, r wire.Reader, out []Effect, also ...QueueID,
) (kept int, _ []Effect) {
	named := slices.Concat(also, decodeIDList(&r))
	ids := slices.DeleteFunc(named, func(id QueueID) bool { return id >= s.known })
	astray := len(ids) < len(named)
	var e Envelope
	e.decode(&r)
	mustDecode(CmdEnqueue, r.Err())
	if e.readyAt != 0 {
		s.M.onMachineTime(&e.attributes)
	}
	if e.flags&flagDeaths == 0 && (e.flags&flagGivenID != 0 || s.M.rules >= RulesJobs) {
		e.attributes.key = KeyOf([]byte(e.IDText()))
	}
	if astray {
		found := []QueueID(nil)
		if e.flags&flagDeaths == 0 {
			headers, err := route.DecodeHeaders(e.headers)
			if err == nil {
				found, _ = s.route(&e, headers) // an error: it goes to no queue
			}
		}
		found = slices.DeleteFunc(found, func(id QueueID) bool { return id < s.known })
		if len(found) == 0 {
			found = []QueueID{ParkingID}
			s.Homeless++
		}
		ids = append(ids, found...)
	}
	e.part = part
	if part == 0 {
		size = e.Plain(int(size))
	}
	for _, id := range ids {
		if q := s.M.at(id); q != nil {
			if s.repeats(q, e.attributes.key) {
				q.Count.Duplicates++
				continue
			}
			q.carried.note(&e.attributes)
			q.enqueue(ref, size, &e.attributes)
			if q.status != nil {
				q.track(KeyOf([]byte(e.IDText())))
				if q.Def.Status.List {
					q.setLabel(e.label())
				}
			}
			if e.flags&flagDeaths != 0 {
				q.relinkDecoded(&e)
			}
			out = s.M.touch(q, out)
			kept++
		}
	}
	return kept, out
}

// route returns the queues that a message would go to now.
func (s *Salvager) route(e *Envelope, headers map[string]any) ([]QueueID, error) {
	m := Message{Exchange: string(e.exchange), RoutingKey: string(e.key), Headers: headers, GroupID: string(e.group), ID: e.IDText()}
	if err := e.propertiesAndKeys(&m); err != nil {
		return nil, err
	}
	return s.M.Topology.RouteMessage(&m)
}

// repeats reports whether a publish with that id is certainly a duplicate: of a message from before the loss, whatever happened to that
// since.
func (s *Salvager) repeats(q *Queue, key IDKey) bool {
	if key == (IDKey{}) || q.Def.Dedup.Window == 0 || q.Def.Dedup.OnDuplicate != IgnoreDuplicate {
		return false
	}
	id, ok := q.ids.find(key)
	return ok && id.seq < s.certain[q.Def.ID] && id.until > q.now
}

// Stand applies a corrupt command, if it is the publish of a usual message and the corruption can only be in fields that no queue looks at.
// ok tells whether it did. The message is in its queue then, and cannot be read. So it stays known which messages consumers got after it.
//
// The queues in the command count as intact if its exchange leads to them. That also confirms where the other fields begin. Messages with
// a priority level, a time or another attribute that a queue acts on are left out.
func (s *Salvager) Stand(ref engine.Ref, cmd []byte) (kept int, ok bool) {
	r := wire.NewReader(cmd)
	if s.lost || CommandKind(r.Byte()) != CmdEnqueue {
		return 0, false
	}
	at := Instant(r.Uint64()) + s.M.Ahead
	first, timed := btree.Min(s.M.timers)
	if at < s.M.Now-Instant(time.Hour) || at > s.M.Now+Instant(time.Hour) || timed && first.at <= max(at, s.M.Now) {
		return 0, false // the time is damaged, or something is due that may come first
	}
	ids := decodeIDList(&r)
	for _, id := range ids {
		q := s.M.Queues[id]
		if q == nil || q.Def.Priorities > 1 || q.dedup().on() || q.Def.Limited() {
			return 0, false
		}
	}
	var e Envelope
	e.decode(&r)
	headers, err := route.DecodeHeaders(e.headers)
	if r.Err() != nil || err != nil || e.flags&^(flagGivenID|flagTimestamp|flagHeaders|flagCompressed) != 0 {
		return 0, false
	}
	found, err := s.route(&e, headers)
	slices.Sort(found)
	slices.Sort(ids)
	if err != nil || len(ids) == 0 || !slices.Equal(found, ids) {
		return 0, false
	}
	whole := slices.Clone(cmd)
	clear(whole[1:CommandHeader]) // the next command says how late it is
	res, _ := s.M.Apply(ref, whole, nil)
	return res.Kept, true
}

// Discard removes the messages for which read returns an error, whatever their state. It reports each to lost, and to free what no queue
// refers to any more.
func (s *Salvager) Discard(read func(*Item) error, lost func(queue string, m *Item), free func(engine.Ref)) {
	var out []Effect
	s.discardSteps(read, lost, free)
	for _, q := range s.M.Order {
		for m := range q.Messages {
			if read(&m) == nil {
				continue
			}
			lost(q.Def.Name, &m)
			s.M.at(q.Def.ID).roster.stop() // a consumer that held the message has room now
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
