package machine

import (
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Salvager applies a log with gaps to a machine, and loses no intact message.
//
// Up to the first gap, the machine behaves as always. After it, the effect of a command is uncertain: with one publish missing, the next
// consumer would get other messages, and its acks would remove those. So from the first gap on:
//
//   - Nothing is delivered, and no message dies of its TTL, its failures or a limit.
//   - A command removes a message only if it is certain which message it means: it settles a delivery from before the gap, or deletes the
//     queue. An ack of all deliveries up to a tag is ignored, because some of them may have been requeued.
//   - No settlement ends a step of a flow, because steps that it has added may be missing.
//   - Every message in a command is enqueued, regardless of limits and deduplication. That includes edited and replayed messages.
//
// Messages may therefore be delivered again, but none is lost. After the last command, call Discard, DiscardRecords, MergeCopies and
// Finish.
type Salvager struct {
	M        *Machine // the machine with the commands applied so far
	Skip     Skip     // how far numbers skip at the gap, and at the end
	afterGap bool
	known    model.QueueID            // queues with this id or a higher one were declared after the gap, so their ids are uncertain
	certain  map[model.QueueID]uint64 // for each queue that existed at the gap, the first seq that is uncertain

	jobs      jobIndex // for the steps of durable jobs behind the gap
	unmatched settlements
	copies    copySets

	applied uint64   // the sequence number of the last command
	later   *Machine // the topology of the newest checkpoint, if only that part of it can be read
	since   uint64   // the sequence number of the first command after that checkpoint

	Parked int // messages that were parked because they cannot go into their queue
}

// NewSalvager returns a Salvager with a new machine.
func NewSalvager() *Salvager {
	return &Salvager{M: NewMachine(RoleAll, topology.New(topology.Limits{}))}
}

// BeginGap tells s that commands are missing before the next one.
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
	s.unmatched = newSettlements(s.M)
	s.copies.latest = map[queueKey]*copySet{}
	for _, q := range s.M.Order {
		s.certain[q.Def.ID] = q.NextSeq
		if len(q.consumers.All()) > 0 { // the gap may hold their acks
			s.unmatched.noteRemoval(q.Def.ID)
		}
		if count := q.consumers.EpochCount(); q.Def.SingleActiveConsumer && count < math.MaxUint32-ledger.EpochsLost {
			q.consumers.RaiseEpochCount(count + ledger.EpochsLost)
		}
	}
	s.suspend()
	_ = s.M.unpace(nil) // nothing dies now, so nothing is freed
	s.requeueSteps()
}

// suspend stops all queues from delivering, and from dead-lettering messages on their own. It is unknown which messages would have been
// delivered, so none counts as too old, as having failed too often, or as exceeding a limit. The queues are marked as updated, because they
// may now hold more than their limits allow.
func (s *Salvager) suspend() {
	t := s.M.Topology.Clone()
	for _, q := range s.M.Order {
		if def := q.Def; !q.salvaging && def.ID != model.ParkingID {
			t.MarkUpdated(def)
		}
		if !q.salvaging {
			q.renumber(s.Skip)
		}
		q.salvaging = true
		q.consumers.Stop()
	}
	s.M.Topology = t
}

// Finish ends the repair.
func (s *Salvager) Finish() {
	if !s.afterGap {
		return
	}
	for _, q := range s.M.Order {
		q.keepOrigins()
		s.limitRepaired(q)
	}
	s.M.SkipNumbers(s.Skip) // the gap may have declared queues, and consumers have had epochs since
}

// UseCheckpoint keeps the topology from the state in a corrupt checkpoint, if that part can be read. since is the sequence number of the
// first command after the checkpoint.
func (s *Salvager) UseCheckpoint(state []byte, since uint64) {
	r := wire.NewReader(state)
	if m, _, _, err := readHead(&r); err == nil && r.Err() == nil && m.Role == RoleAll {
		s.later = m
		s.since = since
	}
}

// adopt switches to the topology of the later checkpoint, so that the ids in commands lead to the right queues. It does nothing if that
// would delete or change a queue that has messages.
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

// Apply is Machine.Apply for the command with the sequence number seq. It returns how many references to the command the queues have taken.
func (s *Salvager) Apply(seq uint64, ref logapi.Ref, cmd []byte, out []Effect) (int, []Effect) {
	s.applied = seq
	if !s.afterGap {
		res, out := s.M.Apply(ref, cmd, out)
		return res.Kept, out
	}
	s.M.refs.begin(ref, cmd)
	messages, out := s.applyAfterGap(ref, cmd, out)
	values, out := s.M.endRefs(out)
	return messages + values, out
}

func (s *Salvager) applyAfterGap(ref logapi.Ref, cmd []byte, out []Effect) (int, []Effect) {
	r := wire.NewReader(cmd)
	kind := model.CommandKind(r.Byte())
	s.M.Now = max(s.M.Now, model.Instant(r.Uint64())+s.M.Ahead)
	s.noteCommand(kind, r)
	applies := true // also for an unknown kind, at which the machine panics
	switch kind.Repair() {
	case model.RepairApplies, model.RepairNever:
	case model.RepairSkips:
		applies = false
	case model.RepairRenews:
		s.renew()
	case model.RepairChecksQueue:
		applies = model.QueueID(r.Uvarint()) < s.known
	case model.RepairEnqueues:
		return s.salvageMessages(kind, ref, cmd, r, out)
	case model.RepairInspects:
		applies, out = s.inspect(kind, r, out)
	}
	if !applies || s.applied < s.since && kind.ChangesTopology() {
		return 0, out
	}
	res, out := s.M.Apply(ref, cmd, out)
	if kind.ChangesTopology() {
		s.suspend() // includes queues that were declared just now
	}
	return res.Kept, out
}

// inspect handles a command with the policy model.RepairInspects, or reports that it can be applied as it is.
func (s *Salvager) inspect(kind model.CommandKind, r wire.Reader, out []Effect) (applies bool, _ []Effect) {
	//exhaustive:ignore
	switch kind {
	case model.CmdRecall:
		for _, c := range decodeRecalls(&r) {
			if q := s.M.queue(c.Queue); q != nil {
				out = q.recall(c, out) // else an ack of all deliveries up to a tag would include these
				q.consumers.Stop()
				out = s.M.advance(q, out)
			}
		}
		return false, out
	case model.CmdRecord:
		c := decodeRecord(&r)
		mustDecode(kind, r.Done())
		salvaged, out := s.salvageRecord(&c, out)
		return !salvaged, out
	case model.CmdDetach: // there may have been other consumers, so a queue with AutoDelete must stay
		q := s.M.Queues[decodeDetach(&r).Queue]
		return q != nil && !q.Def.AutoDelete, out
	case model.CmdRemove: // if the removal has a condition, it is unknown whether that was met
		s.renew()
		return r.Byte() == 0, out
	}
	panic(NewerCommand(kind))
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

// salvageMessages enqueues the messages of a command that follows a gap.
func (s *Salvager) salvageMessages(kind model.CommandKind, ref logapi.Ref, cmd []byte, r wire.Reader, out []Effect) (kept int, _ []Effect) {
	m := s.M
	from := fromChecked
	//exhaustive:ignore
	switch kind {
	case model.CmdFlowAdd:
		return s.salvageSteps(ref, cmd, r, out)
	case model.CmdContinue:
		return s.salvageContinue(ref, cmd, r, out)
	case model.CmdTransfer, model.CmdNextTransfer:
		c, _ := kind.DecodeTransfer(&r)
		from = transferOrigin(c)
	case model.CmdMove, model.CmdNextMove:
		source, seq, _ := kind.DecodeMove(&r)
		if targets := r; slices.Contains(model.DecodeTargets(&targets), MoreTargets) {
			break
		}
		if seq >= s.certain[source] {
			s.unmatched.noteRemoval(source).moves++
			break
		}
		q := m.queue(source)
		if q == nil {
			break
		}
		p, e, waits := q.search(seq)
		if !waits {
			break // it was moved before, or the settlement of a later delivery was applied to it
		}
		if q.isStep(e) { // it runs again, since its flow would mistake its removal for a cancel
			return 0, out
		}
		kept, out = s.enqueueCommand(ref, cmd, r, from, out)
		p, _, waits = q.search(seq)
		if !waits {
			return kept, out
		}
		if kept > 0 && p.State == model.StateDying {
			_, out = q.finishDeadLetter(seq, r, out)
		} else if kept > 0 {
			q.untrack(p)
			out = q.cancel(p, out) // its death was in the gap
		}
		m.armAfterMove(q)
		return kept, out
	case model.CmdScheduleRun:
		c := model.DecodeScheduleRun(&r)
		if a := m.schedules.find(c.Schedule); a != nil && model.QueueID(c.Schedule) < s.known {
			if c.Due != a.Due && c.Next <= max(a.Due, a.Last) {
				return 0, out // this run has happened
			}
			m.noteRun(a, &c)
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
		if x.Acks {
			s.noteSettle(&x.Ack)
		}
		if q := m.queue(x.Ack.Queue); x.Acks && q != nil {
			_, out = q.settle(x.Ack, out)
			out = m.advance(q, out)
		}
		for _, c := range x.Republished { // the acked message is republished, so its remembered id does not make it a duplicate
			if q := m.queue(c.Queue); q != nil && !q.Def.Dedup.EndsWithMessage() && c.Part > 0 && int(c.Part) <= len(x.Parts) {
				part := incomingPart(ref, &x, int(c.Part)-1)
				q.ids.Forget(q.keyOf(&part))
			}
		}
		for i := range x.Parts {
			n := 0
			n, out = s.enqueue(incomingPart(ref, &x, i), model.DecodeTargets(&x.Parts[i].Targets), from, out)
			kept += n
		}
		return kept, out
	case model.CmdChange:
		c := model.DecodeChange(&r)
		exact := c.Position.Number() < s.certain[c.Queue]
		if !c.What.HasMessage() {
			if !exact && (c.What == model.ChangeCancel || c.What == model.ChangeReplayed) {
				s.unmatched.noteRemoval(c.Queue).cancels = true
			}
			if !exact {
				return 0, out // the message stays where it was
			}
			_, out = m.Apply(ref, cmd, out)
			return 0, out
		}
		if q := m.queue(c.Queue); !exact && q != nil {
			_, e, there := q.Locate(q.renumbering.position(c.Position))
			exact = there && e.Ref == c.Ref && e.Part == 0 // a transaction has other messages at the same ref
		}
		if exact && !s.isUncertain(r) {
			var res Applied
			res, out = m.Apply(ref, cmd, out)
			if res.Kept > 0 || refusedByDuplicate(res.Answer) { // a refused dead letter is still in its queue
				return res.Kept, out
			}
		}
		if c.What == model.ChangeEdit { // the original was not found, but the command holds the whole edited message
			s.unmatched.noteRemoval(c.Queue)
			return s.enqueueCommand(ref, cmd, r, from, out, c.Queue)
		}
		from = fromReplay
	default:
		kind.SkipToTargets(&r)
	}
	return s.enqueueCommand(ref, cmd, r, from, out)
}

// isUncertain reports whether any of the queue ids at the start of r may refer to another queue than it did originally.
func (s *Salvager) isUncertain(r wire.Reader) bool {
	return slices.ContainsFunc(model.DecodeTargets(&r), func(id model.QueueID) bool { return id >= s.known })
}

// enqueueCommand is enqueue for the single message of a command. Its queues are those whose ids are at the start of r, and those in also.
func (s *Salvager) enqueueCommand(
	ref logapi.Ref, cmd []byte, r wire.Reader, from origin, out []Effect, also ...model.QueueID,
) (kept int, _ []Effect) {
	named := slices.Concat(also, model.DecodeTargets(&r))
	var in incoming
	in.decode(ref, len(cmd), r)
	return s.enqueue(in, named, from, out)
}

// enqueue adds a message to the named queues. If it is uncertain which queue an id means, the message is routed again, and parked if that
// fails.
func (s *Salvager) enqueue(in incoming, named []model.QueueID, from origin, out []Effect) (kept int, _ []Effect) {
	if in.ReadyAt != 0 {
		s.M.onMachineTime(&in.Attributes)
	}
	ids := slices.DeleteFunc(named, func(id model.QueueID) bool { return id >= s.known })
	if len(ids) < len(named) {
		found := s.routeAgain(&in)
		if len(found) == 0 {
			out = s.park(in, out)
			kept++
		}
		ids = append(ids, found...)
	}
	for _, id := range ids {
		q := s.M.queue(id)
		if q == nil {
			continue
		}
		if in.Flags&model.FlagStamp != 0 { // its client may resend it after the repair
			q.senders.Add(id, in.Stamp, q.now)
		}
		if s.isDuplicate(q, q.keyOf(&in)) {
			q.Count.Duplicates++
			continue
		}
		s.insert(q, &in, from)
		out = s.M.advance(q, out)
		kept++
	}
	return kept, out
}

// park keeps a message that cannot go into its queue. Like a dead letter it loses its times, or it could expire unseen.
func (s *Salvager) park(in incoming, out []Effect) []Effect {
	in.TTL = 0
	in.ReadyAt = 0
	parking := s.M.queue(model.ParkingID)
	parking.insert(&in, fromChecked)
	s.Parked++
	return s.M.advance(parking, out)
}

// routeAgain returns the queues of a published message that were declared after the gap.
func (s *Salvager) routeAgain(in *incoming) []model.QueueID {
	e := in.envelope()
	headers, err := route.DecodeHeaders(e.Headers)
	if err != nil || e.Flags&model.FlagDeaths != 0 {
		return nil
	}
	found, _ := s.route(&e, headers) // after an error, the message is parked
	return slices.DeleteFunc(found, func(id model.QueueID) bool { return id < s.known })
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

// isDuplicate reports whether a publish with that id is certainly a duplicate. That is so if a message from before the gap had the id,
// whatever has happened to that message since.
func (s *Salvager) isDuplicate(q *Queue, key model.IDKey) bool {
	if key == (model.IDKey{}) || q.Def.Dedup.Window == 0 || q.Def.Dedup.OnDuplicate != model.IgnoreDuplicate {
		return false
	}
	id, ok := q.ids.Find(key)
	return ok && id.Number < s.certain[q.Def.ID] && id.Until > q.now
}

// ApplyCorrupt applies a corrupt command if it publishes an ordinary message and the corruption can only be in fields that no queue uses.
// ok reports whether it did. The message is then in its queue, although it cannot be read. That avoids a gap, so it stays known which
// messages the consumers got afterwards.
//
// The queue ids in the command count as intact if its exchange routes to them, which also confirms where the other fields begin. Messages
// with a priority level, a time or another attribute that a queue acts on are not applied.
func (s *Salvager) ApplyCorrupt(ref logapi.Ref, cmd []byte) (kept int, ok bool) {
	r := wire.NewReader(cmd)
	if s.afterGap || model.CommandKind(r.Byte()) != model.CmdEnqueue {
		return 0, false
	}
	at := model.Instant(r.Uint64()) + s.M.Ahead
	first, timed := btree.Min(s.M.timers)
	if at < s.M.Now-model.Instant(time.Hour) || at > s.M.Now+model.Instant(time.Hour) || timed && first.at <= max(at, s.M.Now) {
		return 0, false // the time is corrupt, or a timer is due that may have come first
	}
	ids := model.DecodeTargets(&r)
	for _, id := range ids {
		q := s.M.Queues[id]
		if q == nil || q.Def.Priorities > 1 || q.dedup().Enabled() || q.Def.Limited() || q.Def.GroupMaxMessages != 0 {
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
	clear(whole[1:model.CommandHeader]) // do not trust its time; the next command sets that
	res, _ := s.M.Apply(ref, whole, nil)
	return res.Kept, true
}

// Discard removes the messages for which read returns an error, whatever their state. It reports each to lost, and passes to free each ref
// that a queue has given up.
func (s *Salvager) Discard(read func(*model.Item) error, lost func(queue string, m *model.Item), free func(logapi.Ref)) {
	var out []Effect
	s.discardSteps(read, lost, free)
	for _, q := range s.M.Order {
		for m := range q.Messages {
			if read(&m) == nil {
				continue
			}
			lost(q.Def.Name, &m)
			s.M.queue(q.Def.ID).consumers.Stop() // or a consumer that had the message would get another
			q.untrack(m.Position)
			_, out = s.M.endRefs(q.cancel(m.Position, out[:0]))
			for j := range out {
				if out[j].Kind == EffectFree {
					free(out[j].Ref)
				}
			}
		}
	}
}

// Behind a gap, a message may not get the number that it had: the gap may hold messages, and those that were refused are enqueued now. A
// locator from before would then lead to a neighbour. So the messages behind the gap get numbers that were never issued.

// renumbering says that a queue has skipped by seqs when its next one was from. The zero value changes nothing.
type renumbering struct{ from, by uint64 }

// position returns where the message is that was seen at p, if the gap has not shifted it.
func (x renumbering) position(p model.Position) model.Position {
	if p.Seq >= x.from {
		p.Seq += x.by
	}
	if p.OriginalSeq != 0 && p.OriginalSeq >= x.from {
		p.OriginalSeq += x.by
	}
	return p
}

func (q *Queue) renumber(s Skip) {
	next := s.Seq(q.NextSeq)
	q.renumbering = renumbering{from: q.NextSeq, by: next - q.NextSeq}
	q.NextSeq = next
}

// keepOrigins gives the renumbered jobs of q the origins that follow from their former numbers, since handlers may have used those.
func (q *Queue) keepOrigins() {
	if !q.RunsDurableJobs() {
		return
	}
	for m := range q.Messages {
		number := m.Position.Number()
		if number < q.renumbering.from {
			continue
		}
		e, _ := q.entryAt(m.Position)
		if q.journalOrNew(&e).Origin() == q.originOf(&e) {
			q.restoreOrigin(&e, q.originFor(number-q.renumbering.by, e.Arrived))
		}
	}
}
