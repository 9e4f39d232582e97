package machine

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: Status says of each id what a look at all messages would, remembers each outcome within its limits, is the same on each replica,
// and changes nothing else. Method: the logs of random walks go to a machine as they are, and to two whose queues have a StatusMemory; one
// of these is restored from snapshots and prepares its purges. Single cases for each way to leave a queue, and for the limits.

// withStatuses returns cmd with a StatusMemory in each queue that it declares or updates, and with a result if it is an ack.
func withStatuses(cmd []byte) []byte {
	r := wire.NewReader(cmd[model.CommandHeader:])
	switch model.CommandKind(cmd[0]) {
	case model.CmdSettle:
		c := model.DecodeSettle(&r)
		c.Result = fmt.Sprint("result ", c.Tag)
		return append(bytes.Clone(cmd[:model.CommandHeader]), c.AppendTo(nil, 0)[model.CommandHeader:]...)
	case model.CmdDeclare:
		decodeLimits(&r)
	case model.CmdUpdate:
	default:
		return cmd
	}
	r.Uint64()
	head := bytes.Clone(cmd[:len(cmd)-r.Len()])
	ds := model.DecodeDeclarations(&r)
	for i, d := range ds {
		if q, ok := d.(model.Settings); ok {
			q.Status = model.StatusMemory{Window: model.MaxStatusWindow, MaxBytes: model.MinStatusBytes, List: true}
			ds[i] = q
		}
	}
	return append(model.AppendDeclarations(head, ds), r.Rest()...)
}

// refusedID marks the dead letter of a refused publish. It has no status, even after an update has cleared DeadLetterRefused.
const refusedID = "refused"

// seenByID returns the newest message with each id, and its place if it is ready. ids keeps the id with which each has come, by queue and
// number: a walk edits that too, which no broker does.
func seenByID(
	t *testing.T, q *Queue, log map[logapi.Ref][]byte, ids map[[2]uint64]string,
) (items map[string]model.Item, places map[string]int) {
	items = map[string]model.Item{}
	places = map[string]int{}
	place := 0
	for m := range q.Messages {
		var e model.Envelope
		if m.Entry.Part == 0 {
			require.NoError(t, e.Find(log[m.Entry.Ref]))
		} else {
			part, err := model.PartOf(log[m.Entry.Ref], m.Entry.Part)
			require.NoError(t, err)
			require.NoError(t, e.FindIn(part))
		}
		place++
		name := [2]uint64{uint64(q.Def.ID), m.Position.Number()}
		if q.Def.DeadLetterRefused && m.Position.State == model.StateDying && m.Reason == model.DeadLength {
			ids[name] = refusedID
		}
		if ids[name] == refusedID {
			continue
		}
		ids[name] = cmp.Or(ids[name], e.IDText())
		if id := ids[name]; m.Position.Number() > items[id].Position.Number() {
			places[id] = place * int(bit(m.Position.State == model.StateReady))
			items[id] = m
		}
	}
	return items, places
}

func TestMachineStatusOnRandomWalks(t *testing.T) {
	states, fates := map[model.State]int{}, map[model.Fate]int{}
	for seed := range uint64(testenv.Size(testenv.Quick(2, 4), 20)) {
		w := newWalker(t, seed)
		w.open(false)
		w.declare()
		w.declare()
		for i := range 500 {
			w.step()
			if i%40 == 0 {
				w.purge()
			}
		}
		var plain, first, second *Machine
		for _, m := range []**Machine{&plain, &first, &second} {
			*m = NewMachine(RoleAll, topology.New(topology.Limits{}))
		}
		rng := rand.New(rand.NewPCG(seed, 2))
		log, ids := map[logapi.Ref][]byte{}, map[[2]uint64]string{}
		for i, l := range w.log {
			at := fmt.Sprintf("seed %d, command %d, %s", seed, i, describeCommand(l.cmd))
			if rng.IntN(60) == 0 {
				var err error
				second, err = DecodeMachine(second.AppendTo(nil), func(logapi.Ref) {})
				require.NoError(t, err, at)
			}
			second.step = 1
			for _, q := range second.Order {
				second.PreparePurge(q.Def.ID)
			}
			log[l.ref] = l.cmd
			cmd := withStatuses(l.cmd)
			want, _ := plain.Apply(l.ref, l.cmd, nil)
			got, _ := first.Apply(l.ref, cmd, nil)
			second.Apply(l.ref, cmd, nil)
			require.Equal(t, want.Answer.Code, got.Answer.Code, at)
			first.Check()
			if i%5 == 0 || model.CommandKind(cmd[0]) == model.CmdPurge {
				require.True(t, bytes.Equal(first.AppendTo(nil), second.AppendTo(nil)), at)
			}
			for _, q := range plain.Order[1:] { // without the parking queue
				items, places := seenByID(t, q, log, ids)
				for id, m := range items {
					s, _ := first.Queues[q.Def.ID].Status(id, first.Now)
					require.Equal(t, [3]any{m.Position.Number(), m.Position.State, places[id]},
						[3]any{s.Position.Number(), s.Position.State, s.Place}, at)
					states[s.Position.State]++
				}
				first.Queues[q.Def.ID].status.Outcomes(func(o status.Outcome) bool { fates[o.Fate]++; return true })
			}
		}
	}
	require.Len(t, states, 4)
	require.Len(t, fates, 3)
}

func tracking(t *testing.T, d model.Settings) *single {
	if d.Status.Window == 0 {
		d.Status.Window = time.Hour
	}
	return newSingle(t, d)
}

func (s *single) status(id string) model.Status {
	s.m.Check()
	got, _ := s.q.Status(id, s.now)
	return got
}

// deliver publishes a message with an id, and takes the next one.
func (s *single) deliver(id string) model.Settle {
	s.send(model.Message{ID: id})
	s.attach(1, 0)
	e, err := DecodeDelivery(s.apply(Take{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now)).Answer.Data)
	require.NoError(s.t, err)
	return model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot}
}

func (s *single) finish(id, result string) {
	c := s.deliver(id)
	c.Result = result
	s.apply(c.AppendTo(nil, s.now))
}

func TestMachineStatusOfEachEnd(t *testing.T) {
	reject := func(s *single, c model.Settle) {
		c.Kind = model.SettleReject
		c.Note = "no"
		s.apply(c.AppendTo(nil, s.now))
	}
	change := func(s *single, what model.ChangeKind, abort bool) {
		s.apply(model.Change{Queue: s.q.Def.ID, Position: model.Position{Seq: 1}, What: what, Abort: abort}.AppendTo(nil, s.now))
	}
	done, rejected := model.Status{Fate: model.FateDone, Attempts: 1},
		model.Status{Fate: model.FateDead, Attempts: 1, Reason: model.DeadRejected, Text: "no"}
	result := model.Status{Fate: model.FateDone, Attempts: 1, Text: "42"}
	moved := func(where ...model.QueueID) model.Status { s := rejected; s.Where = where; return s }
	for name, c := range map[string]struct {
		def  model.Settings
		end  func(s *single, c model.Settle)
		want model.Status
	}{
		"ack": {end: func(s *single, c model.Settle) { c.Result = "42"; s.apply(c.AppendTo(nil, s.now)) }, want: result},
		"inbox": {want: result, end: func(s *single, c model.Settle) {
			c.Key = model.KeyOf([]byte("a"))
			c.Kind = model.SettleDone
			c.Result = "42"
			s.apply(c.AppendTo(nil, s.now))
		}},
		"transaction": {want: result, end: func(s *single, c model.Settle) {
			c.Result = "42"
			s.apply(model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, s.now), &c, nil, nil))
		}},
		"acks": {want: done, end: func(s *single, c model.Settle) {
			s.apply(AppendAcks(nil, s.now, c.Queue, c.Consumer, AppendAck(nil, c.Tag, 0, c.Slot), 16))
		}},
		"ack up to": {end: func(s *single, c model.Settle) { s.apply(AckUpTo{c.Queue, c.Consumer, c.Tag}.AppendTo(nil, s.now)) },
			want: done},
		"discarded": {def: model.Settings{DeadLetter: model.DeadLetter{Discard: true}}, end: reject, want: rejected},
		"moved": {want: moved(model.ParkingID), end: func(s *single, c model.Settle) {
			reject(s, c)
			s.apply(model.AppendMessage(model.AppendTargets(model.AppendMove(nil, s.now, c.Queue, 1), []model.QueueID{model.ParkingID}),
				&model.Message{}, model.MessageID{}, nil))
		}},
		"forwarded": {want: moved(7, 9), end: func(s *single, c model.Settle) {
			reject(s, c)
			s.apply(model.AppendTargets(AppendForwarded(nil, s.now, c.Queue, 1), []model.QueueID{7, 9}))
		}},
		"cancelled when dying": {end: func(s *single, c model.Settle) { reject(s, c); change(s, model.ChangeCancel, false) },
			want: rejected},
		"evicted": {def: model.Settings{MaxMessages: 1, Overflow: model.DropHead},
			want: model.Status{Fate: model.FateDead, Reason: model.DeadLength},
			end: func(s *single, c model.Settle) {
				s.apply(Detach{c.Queue, c.Consumer, false}.AppendTo(nil, s.now))
				s.send(model.Message{})
			}},
		"cancelled": {want: model.Status{Fate: model.FateCancelled, Attempts: 1}, end: func(s *single, _ model.Settle) {
			change(s, model.ChangeCancel, false)
			require.Empty(s.t, s.effects(EffectAbort))
		}},
		"aborted": {want: model.Status{Fate: model.FateCancelled, Attempts: 1}, end: func(s *single, c model.Settle) {
			change(s, model.ChangeCancel, true)
			require.Equal(s.t, []Effect{{Kind: EffectAbort, Queue: c.Queue, Consumer: c.Consumer, Tag: c.Tag}}, s.effects(EffectAbort))
		}},
		"replayed": {end: func(s *single, _ model.Settle) { change(s, model.ChangeReplayed, false) }},
		"purged": {end: func(s *single, c model.Settle) {
			s.apply(Detach{c.Queue, c.Consumer, false}.AppendTo(nil, s.now))
			s.apply(AppendPurge(nil, s.now, c.Queue))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := tracking(t, c.def)
			unacked := s.deliver("a")
			require.Equal(t, s.now, s.status("a").At)
			s.now++
			c.end(s, unacked)
			if c.want.Fate != 0 {
				c.want.At = s.now
			}
			require.Equal(t, c.want, s.status("a"))
			m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
			require.NoError(t, err)
			s.m = m
			s.q = m.Order[1]
			require.Equal(t, c.want, s.status("a"))
		})
	}
}

func TestMachineStatusForgets(t *testing.T) {
	s := tracking(t, model.Settings{Status: model.StatusMemory{Window: time.Hour, MaxBytes: model.MinStatusBytes}})
	s.finish("a", "")
	s.finish("b", strings.Repeat("x", model.MaxResultBytes))
	s.finish("c", strings.Repeat("x", model.MaxResultBytes-3*model.OutcomeBytes))
	require.Equal(t, 3, s.q.status.Len(), "they fit exactly")
	s.finish("d", "")
	require.Zero(t, s.status("a"))
	require.Equal(t, model.FateDone, s.status("b").Fate)
	require.Equal(t, uint64(1), s.q.Count.Forgotten)

	s.send(model.Message{ID: "d"})
	s.apply(AppendPurge(nil, s.now, s.q.Def.ID))
	require.Zero(t, s.status("d"), "the outcome is of an earlier message")

	s.now += model.Instant(time.Hour) - 1
	require.Equal(t, model.FateDone, s.status("b").Fate)
	s.now++
	require.Zero(t, s.status("b"))
	for s.m.woken != 0 {
		s.apply(AppendTick(nil, s.m.woken))
	}
	require.Zero(t, s.q.MemoryUsage().IDs)
	require.Equal(t, uint64(1), s.q.Count.Forgotten)
}

func TestMachineStatusIsUpdatedInSteps(t *testing.T) {
	if invariant.Costly {
		t.Skip("thousands of outcomes, walked after each of thousands of commands")
	}
	s := newSingle(t, model.Settings{})
	update := func(d model.StatusMemory) {
		require.Equal(t, AnswerOK, s.apply(AppendUpdate(nil, s.now, 0, model.Settings{Name: "q", Status: d})).Answer.Code)
	}
	early := s.deliver("early")
	update(model.StatusMemory{Window: time.Hour})
	require.False(t, s.q.KnowsAll())
	s.apply(early.AppendTo(nil, s.now))
	require.True(t, s.q.KnowsAll())
	require.Zero(t, s.status("early"))
	const n = 2*stepLimit + 100
	for i := range n {
		s.finish(fmt.Sprint(i), "")
	}
	update(model.StatusMemory{Window: time.Hour, MaxBytes: model.MinStatusBytes})
	for _, left := range []int{n - stepLimit, 100} {
		require.Equal(t, left, s.q.status.Len())
		require.LessOrEqual(t, s.m.woken, s.now)
		s.apply(AppendTick(nil, s.now))
	}
	require.Equal(t, model.MinStatusBytes/model.OutcomeBytes, s.q.status.Len())
	require.Equal(t, model.FateDone, s.status(fmt.Sprint(n-1)).Fate)
	update(model.StatusMemory{})
	require.Zero(t, s.status(fmt.Sprint(n-1)))
}

func TestMachineStatusPlace(t *testing.T) {
	n := 3 * backlog.ExactPlaces / 2
	if invariant.Costly {
		n = 100
	}
	for _, group := range []string{"", "g"} {
		s := tracking(t, model.Settings{Priorities: 2})
		for i := range n {
			s.send(model.Message{ID: fmt.Sprint(i), GroupID: group})
		}
		s.send(model.Message{Priority: 1})
		for _, i := range []int{0, 1, 50, n / 2, n - 1} {
			got, _ := s.q.Status(fmt.Sprint(i), s.now)
			if group != "" {
				i = min(i, backlog.ExactPlaces)
			}
			require.Equal(t, i+2, got.Place)
		}
	}
}

// Only a snapshot with these settings has their layout.
func TestSnapshotVersionOfStatus(t *testing.T) {
	require.Equal(t, byte(snapshotVersion), newSingle(t, model.Settings{}).m.AppendTo(nil)[0])
	s := tracking(t, model.Settings{})
	require.Equal(t, byte(snapshotVersion|snapshotExtended), s.m.AppendTo(nil)[0])
	s.apply(AppendUpdate(nil, s.now, 0, model.Settings{Name: "q"}))
	require.Equal(t, byte(snapshotVersion|snapshotExtended), s.m.AppendTo(nil)[0], "the first settings are kept")
}

func TestSnapshotOfStatusCorrupt(t *testing.T) {
	key := model.KeyOf([]byte("a"))
	for name, corrupt := range map[string]func(s *status.Index){
		"a message that is not there": func(s *status.Index) { s.Add(status.Tracked{Number: 9}) },
		"no slot":                     func(s *status.Index) { s.Add(status.Tracked{Number: 2, Slot: model.NoSlot}) },
		"no fate":                     func(s *status.Index) { s.Remember(status.Outcome{Key: key}) },
		"dead without a reason":       func(s *status.Index) { s.Remember(status.Outcome{Key: key, Fate: model.FateDead}) },
		"in the future":               func(s *status.Index) { s.Remember(status.Outcome{Key: key, Fate: model.FateDone, At: model.Never}) },
		"out of order":                func(s *status.Index) { s.Remember(status.Outcome{Fate: model.FateDone}) },
		"half a list of queues":       func(s *status.Index) { s.Remember(status.Outcome{Key: key, Fate: model.FateDone, Where: "\x02\x01"}) },
	} {
		s := tracking(t, model.Settings{})
		s.finish("a", "")
		s.send(model.Message{})
		corrupt(s.q.status)
		_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.ErrorIs(t, err, wire.ErrMalformed, name)
	}
}

func TestStatusMemoryRefused(t *testing.T) {
	for d, field := range map[model.StatusMemory]string{
		{Window: -1}: "Window", {Window: model.MaxStatusWindow + 1}: "Window", {MaxBytes: model.MinStatusBytes}: "MaxBytes",
		{Window: 1, MaxBytes: model.MinStatusBytes - 1}: "MaxBytes", {Window: 1, MaxBytes: model.MaxStatusBytes + 1}: "MaxBytes",
	} {
		require.Equal(t, "Queue.Status."+field, model.Settings{Name: "q", Status: d}.Validate().Field)
	}
}
