package machine

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// flowWorld is the machines of a broker, with what a broker does for them: one machine, or after split the Raft groups of a cluster. It
// keeps their log and counts the references to it.
type flowWorld struct {
	t        testing.TB
	now      model.Instant
	groups   []*flowGroup // the first has the topology
	log      [][]byte     // by ref, of which only the bits in refMask count
	kept     map[logapi.Ref]int
	names    map[string]model.QueueID
	held     []Effect // deliveries that nobody has settled
	dying    []Effect
	mirrored bool // each machine has a mirror that is restored from a snapshot now and then
	received func(e *Effect, m *model.Message)

	confirmed int // the commands of AppendFlowsFsynced so far
}

type flowGroup struct {
	number, index uint64
	m, mirror     *Machine
}

// refMask lets a ref change when the state moves to another log.
const refMask = 1<<24 - 1

func newFlowWorld(t testing.TB, queues ...model.Settings) *flowWorld {
	w := &flowWorld{t: t, now: model.Instant(time.Hour), log: [][]byte{nil}, kept: map[logapi.Ref]int{}, names: map[string]model.QueueID{}}
	w.groups = []*flowGroup{{number: 1, m: NewMachine(RoleAll, topology.New(topology.Limits{}))}}
	w.apply(w.groups[0], RulesLatest.AppendTo(nil, 0))
	w.apply(w.groups[0], AppendOpen(nil, w.now, false))
	for _, def := range queues {
		w.declare(def)
	}
	return w
}

func (w *flowWorld) declare(def model.Settings) {
	require.Equal(w.t, AnswerOK, w.apply(w.groups[0], AppendDeclare(nil, w.now, 0, topology.Limits{}, []model.Declaration{def})).Code)
	found, _ := w.groups[0].m.Topology.Queue(def.Name)
	w.names[def.Name] = found.ID
}

func (w *flowWorld) groupOf(id model.QueueID) *flowGroup {
	if i := slices.IndexFunc(w.groups, func(g *flowGroup) bool { return g.m.Queues[id] != nil }); i >= 0 {
		return w.groups[i]
	}
	return nil
}

func (w *flowWorld) queue(id model.QueueID) *Queue { return w.groupOf(id).m.Queues[id] }

func (w *flowWorld) at(id model.QueueID, cmd []byte) logapi.Answer {
	return w.apply(w.groupOf(id), cmd)
}

func (w *flowWorld) apply(g *flowGroup, cmd []byte) logapi.Answer {
	ref := logapi.Ref(len(w.log))
	w.log = append(w.log, cmd)
	g.index++
	res, out := g.m.Apply(ref, cmd, nil)
	w.kept[ref] += res.Kept
	if g.mirror != nil {
		again, _ := g.mirror.Apply(ref, cmd, nil)
		require.Equal(w.t, res, again)
	}
	for _, e := range out {
		switch e.Kind { //nolint:exhaustive // the tests look for the other work themselves
		case EffectFree:
			w.kept[e.Ref]--
			require.GreaterOrEqual(w.t, w.kept[e.Ref], 0, "a record is freed too often")
		case EffectDeliver:
			w.held = append(w.held, e)
			if w.received != nil {
				m, _ := w.read(e.Ref, e.Part)
				w.received(&e, &m)
			}
		case EffectForward:
			w.dying = append(w.dying, e)
		}
	}
	return res.Answer
}

func (w *flowWorld) read(ref logapi.Ref, part uint8) (m model.Message, deaths []model.Death) {
	var e model.Envelope
	cmd := slices.Clone(w.log[ref&refMask])
	if part == 0 {
		require.NoError(w.t, e.Find(cmd))
	} else {
		b, err := model.PartOf(cmd, part)
		require.NoError(w.t, err)
		require.NoError(w.t, e.FindIn(b))
	}
	require.NoError(w.t, e.Message(nil, &m))
	if len(e.Deaths) > 0 {
		deaths, _ = model.DecodeDeaths(e.Deaths)
	}
	return m, deaths
}

// check compares each machine with its mirror, and restores the mirror from its snapshot.
func (w *flowWorld) check() {
	for _, g := range w.groups {
		g.m.Check()
		state := g.m.AppendTo(nil)
		if g.mirror != nil {
			require.Equal(w.t, state, g.mirror.AppendTo(nil), "a replica that was restored has come to another state")
		}
		restored, err := g.m.View().ReadCopy(wire.NewReader(state))
		require.NoError(w.t, err)
		restored.Check()
		if w.mirrored {
			g.mirror = restored
			restored.step = g.m.step
		}
	}
}

var errOtherRun = errors.New("another run")

// add proposes steps. queues has the queue of each.
func (w *flowWorld) add(a model.FlowAddition, queues []model.QueueID, template model.Message) error {
	return w.addWith(a, nil, queues, template)
}

func (w *flowWorld) addWith(a model.FlowAddition, checks *model.StepChecks, queues []model.QueueID, template model.Message) error {
	if a.Retention == 0 && a.Parent == "" {
		a.Retention = 24 * time.Hour
	}
	var parts [][]byte
	for i, s := range a.Steps {
		template.ID = model.StepID(a.Flow, s.Name)
		template.Headers = map[string]any{model.FlowHeader: a.Flow, model.FlowRunHeader: a.Run}
		parts = append(parts, model.AppendMessage(model.AppendTargets(nil, queues[i%len(queues):][:1]), &template, model.MessageID{}, nil))
	}
	switch answer := w.at(model.ParkingID, a.AppendTo(nil, w.now, checks, parts)); answer.Code {
	case AnswerError:
		return DecodeError(answer.Data)
	case AnswerTargetGone:
		return engine.ErrQueueGone
	case AnswerStale:
		return errOtherRun
	}
	return nil
}

func (w *flowWorld) attach(id model.QueueID, prefetch int32) {
	w.at(id, Attach{Queue: id, Consumer: model.ConsumerID(w.groupOf(id).m.session)<<32 | 1, Prefetch: prefetch}.AppendTo(nil, w.now))
}

// settle reports whether the delivery was still unacked.
func (w *flowWorld) settle(e Effect, v model.SettleKind, result string) bool {
	c := model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: v, Result: result, Note: "failed"}
	return w.groupOf(e.Queue) != nil && w.at(e.Queue, c.AppendTo(nil, w.now)).Code == AnswerOK
}

func (w *flowWorld) isUnacked(e Effect) bool {
	return w.groupOf(e.Queue) != nil && w.queue(e.Queue).ledger.Find(e.Consumer, e.Tag, e.Slot) != model.NoSlot
}

// forward moves the dying messages to their dead-letter queues.
func (w *flowWorld) forward() {
	for len(w.dying) > 0 {
		e := w.dying[0]
		w.dying = w.dying[1:]
		if w.groupOf(e.Queue) == nil || !w.queue(e.Queue).IsDying(e.Seq) {
			continue
		}
		m, deaths := w.read(e.Ref, e.Part)
		targets, deaths, _ := RouteDead(w.groups[0].m.Topology, w.queue(e.Queue).Def, &e, 0, &m, deaths)
		for _, id := range targets {
			w.enqueue(id, &m, deaths)
		}
		w.at(e.Queue, model.AppendTargets(AppendForwarded(nil, w.now, e.Queue, e.Seq), targets))
	}
}

// readLetter returns a dead letter as a Replay sends it.
func (w *flowWorld) readLetter(item model.Item) (model.Message, []model.Death) {
	m, deaths := w.read(item.Entry.Ref, item.Entry.Part)
	m.Exchange = deaths[0].Exchange
	m.RoutingKey = deaths[0].RoutingKey
	return m, deaths
}

// transferOf returns the command that stores a replayed dead letter in another Raft group.
func (w *flowWorld) transferOf(from model.QueueID, item model.Item, to model.QueueID) []byte {
	m, deaths := w.readLetter(item)
	source, id := w.groupOf(from), model.ReplayTransfer(from, item.Position.Number(), item.Entry.Ref)
	c := model.Receipt{Source: source.number, Transfer: id, Queue: to, Seen: source.index}
	return model.AppendMessage(AppendTransfer(nil, w.now, c), &m, model.MessageID{}, deaths)
}

// moveLetter replays a dead letter to a queue.
func (w *flowWorld) moveLetter(from model.QueueID, item model.Item, to model.QueueID) {
	if w.groupOf(from) == w.groupOf(to) {
		m, deaths := w.readLetter(item)
		c := model.Change{Queue: from, Position: item.Position, What: model.ChangeReplay, Ref: item.Entry.Ref}
		w.at(from, model.AppendMessage(model.AppendTargets(c.AppendTo(nil, w.now), []model.QueueID{to}), &m, model.MessageID{}, deaths))
		return
	}
	require.Equal(w.t, AnswerOK, w.at(to, w.transferOf(from, item, to)).Code)
	w.at(from, model.Change{Queue: from, Position: item.Position, What: model.ChangeReplayed, To: to}.AppendTo(nil, w.now))
}

// runTasks replays the dead letters that retries ask for, and confirms failures. It reports whether there was anything to do.
func (w *flowWorld) runTasks() (did bool) {
	for _, g := range w.groups {
		for _, q := range g.m.Order {
			for _, wanted := range q.WantedLetters(0, 64) {
				did = true
				if p, _, ok := q.Locate(model.Position{Seq: wanted.Number}); w.groupOf(wanted.Target) == nil {
					w.apply(g, AppendUnreplayable(nil, w.now, q.Def.ID, wanted.Number))
				} else if ok && q.flows.IsWanted(wanted.Number) {
					w.moveLetter(q.Def.ID, q.ItemAt(p), wanted.Target)
				}
			}
			if q.AwaitsFsync() {
				did = true
				w.confirmed++
				w.apply(g, AppendFlowsFsynced(nil, w.now))
			}
		}
	}
	return did
}

func (w *flowWorld) enqueue(id model.QueueID, m *model.Message, deaths []model.Death) logapi.Answer {
	return w.at(id, model.AppendMessage(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, w.now), []model.QueueID{id}), m,
		model.MessageID{}, deaths))
}

// replay returns the first dead letter to a queue of the name that it died in, and reports whether there was one.
func (w *flowWorld) replay(replaying func(*model.Message)) bool {
	for item := range w.queue(model.ParkingID).Messages {
		m, deaths := w.readLetter(item)
		if id := w.names[deaths[0].Queue]; w.groupOf(id) != nil {
			replaying(&m)
			if w.enqueue(id, &m, deaths).Code != AnswerOK {
				return false
			}
		}
		w.at(model.ParkingID, model.Change{Queue: model.ParkingID, Position: item.Position, What: model.ChangeReplayed}.AppendTo(nil,
			w.now))
		return true
	}
	return false
}

// shipment is a batch that a leader has read.
type shipment struct {
	EventBatch
	store []byte
}

// shipments returns all batches, and tells the flows of deleted queues.
func (w *flowWorld) shipments() (all []shipment) {
	for _, g := range w.groups {
		for _, e := range g.m.Lead(nil) {
			if e.Kind != EffectEventBatch {
				continue
			}
			p, ok := g.m.Queues[e.Queue].EventBatch(model.QueueID(e.Seq))
			if w.groupOf(model.QueueID(e.Seq)) == nil && slices.Contains(g.m.Queues[e.Queue].Destinations(), model.QueueID(e.Seq)) {
				w.apply(g, AppendFlowLose(nil, w.now, model.QueueID(e.Seq)))
			} else if ok {
				var parts [][]byte
				for ref, n := range p.Messages {
					require.Positive(w.t, w.kept[ref], "the record of an event batch is freed")
					part, err := model.PartOf(w.log[ref&refMask], n)
					require.NoError(w.t, err)
					parts = append(parts, part)
				}
				all = append(all, shipment{p, p.AppendTo(nil, w.now,
					model.Receipt{Source: g.number, Transfer: p.TransferID(), Queue: p.To, Seen: g.index}, parts)})
			}
		}
	}
	return all
}

// ship stores a batch in its target. Unless the leader crashes then, it also ends it in its source.
func (w *flowWorld) ship(s *shipment, crash bool) {
	if w.groupOf(s.To) != nil && w.at(s.To, s.store).Code == AnswerOK && !crash && w.groupOf(s.From) != nil {
		w.at(s.From, s.AppendDelivered(nil, w.now))
	}
}

// forgetReceipts drops the receipts of the batches that are no longer pending in their sources.
func (w *flowWorld) forgetReceipts() {
	for _, g := range w.groups {
		for _, c := range g.m.Receipts(model.Receipt{}, 100) {
			source := w.groups[slices.IndexFunc(w.groups, func(g *flowGroup) bool { return g.number == c.Source })]
			c.Seen = source.index
			if !source.m.TransferPending(c.Transfer) {
				w.apply(g, AppendForget(nil, w.now, []model.Receipt{c}))
			}
		}
	}
}

// tick gives a tick to the machines whose timers have come, and reports whether there were any.
func (w *flowWorld) tick() (ticked bool) {
	for _, g := range w.groups {
		if first, ok := btree.Min(g.m.timers); ok && first.at <= w.now || g.m.PendingFrees() > 0 {
			w.apply(g, AppendTick(nil, w.now))
			ticked = true
		}
	}
	return ticked
}

// rest returns when the brokers have nothing left to do by themselves.
func (w *flowWorld) rest() {
	for busy := true; busy; {
		w.forward()
		all := w.shipments()
		for i := range all {
			w.ship(&all[i], false)
		}
		ranTasks := w.runTasks()
		busy = w.tick() || ranTasks || len(all)+len(w.dying)+len(w.shipments()) > 0
	}
}

// adopt makes machines from snapshots the world, as a new log does.
func (w *flowWorld) adopt(numbers []uint64, states [][]byte) {
	step := w.groups[0].m.step
	w.groups = nil
	w.held = nil
	w.dying = nil
	clear(w.kept)
	for i, state := range states {
		m, err := DecodeMachine(state, func(ref logapi.Ref) { w.kept[ref]++ })
		require.NoError(w.t, err)
		m.step = step
		w.groups = append(w.groups, &flowGroup{number: numbers[i], index: 1, m: m})
		w.dying = append(w.dying, slices.DeleteFunc(m.Lead(nil), func(e Effect) bool { return e.Kind != EffectForward })...)
	}
}

func movedRef(ref logapi.Ref) logapi.Ref { return ref + refMask + 1 }

// split imports the single process into a cluster.
func (w *flowWorld) split(groups int) {
	var numbers []uint64
	var states [][]byte
	var listed []logapi.Ref
	for _, p := range w.groups[0].m.Split(w.now, topology.Grouping{MaxGroups: groups}) {
		numbers, states, listed = append(numbers, p.Group), append(states, p.View(movedRef).AppendTo(nil)), append(listed, p.Refs()...)
	}
	w.adopt(numbers, states)
	w.requireKept(listed)
}

// merge restores a backup of the cluster into a single process.
func (w *flowWorld) merge() {
	var others []*Machine
	for _, g := range w.groups[1:] {
		others = append(others, g.m)
	}
	x, err := Merge(w.groups[0].m, others)
	require.NoError(w.t, err)
	var listed []logapi.Ref
	for _, q := range x.Order {
		q.Refs(func(ref logapi.Ref) { listed = append(listed, ref) })
	}
	moved := x.RelocatedView(func(_ model.QueueID, ref logapi.Ref) logapi.Ref { return movedRef(ref) })
	w.adopt([]uint64{1}, [][]byte{moved.AppendTo(nil)})
	w.requireKept(listed)
}

// requireKept checks that the records which were copied to the new log are those that the machines refer to.
func (w *flowWorld) requireKept(copied []logapi.Ref) {
	for i := range copied {
		copied[i] = movedRef(copied[i])
	}
	slices.Sort(copied)
	require.Equal(w.t, slices.Compact(copied), slices.Sorted(maps.Keys(w.kept)))
}

// remove deletes a queue.
func (w *flowWorld) remove(name string) {
	id, g := w.names[name], w.groupOf(w.names[name])
	require.Equal(w.t, AnswerOK, w.apply(w.groups[0], AppendRemove(nil, w.now, 0, 0, []model.Declaration{model.Settings{Name: name}})).Code)
	if g != w.groups[0] {
		// it adds no queue
		w.apply(g, append(model.AppendTargets(model.AppendHeader(nil, model.CmdPlace, w.now), []model.QueueID{id}), 0, 0))
	}
}

func (w *flowWorld) flow(id string) model.FlowStatus {
	f, ok := w.queue(model.ParkingID).Flow(id, w.now)
	require.True(w.t, ok, "flow %s is unknown", id)
	return f
}

func (w *flowWorld) steps(id string, query model.StepQuery) map[string]model.StepStatus {
	all := map[string]model.StepStatus{}
	for number := w.flow(id).Number; ; {
		page := w.queue(model.ParkingID).Steps(number, &query)
		for _, s := range page.Steps {
			all[s.Name] = s
		}
		query.From = page.Next
		if page.Next == 0 {
			return all
		}
	}
}

// requireForgotten lets the retention of all flows pass, and checks that nothing is left of them.
func (w *flowWorld) requireForgotten() {
	w.now += model.Instant(25 * time.Hour)
	w.rest()
	for _, g := range w.groups {
		for _, q := range g.m.Order {
			require.Zero(w.t, q.flows.MemoryUsage(), "queue %s", q.Def.Name)
			require.Zero(w.t, q.Unsent())
		}
	}
	maps.DeleteFunc(w.kept, func(_ logapi.Ref, n int) bool { return n == 0 })
	require.Empty(w.t, w.kept, "records are never freed")
}
