package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a command that was prepared has the same result as one that was not, whatever happened in between, and goes over no message
// itself. Method: the logs of random walks go to two machines, one of which looks ahead; long queues, by the count of what was left to do.

// prepareFor does one step for a command that will be applied at the time now of the machine.
func prepareFor(m *Machine, cmd []byte, now model.Instant) {
	r := wire.NewReader(cmd[model.CommandHeader:])
	switch kind := model.CommandKind(cmd[0]); {
	case kind == model.CmdUpdate:
		r.Uint64()
		if d, ok := decodeUpdated(&r).(model.Settings); ok && d.Validate() == nil {
			def, _ := m.Topology.Queue(d.Name)
			m.PrepareUpdate(def.ID, d, m.Now-m.Ahead)
		}
	case kind == model.CmdPurge:
		m.PreparePurge(model.QueueID(r.Uvarint()))
	case kind == model.CmdTick && r.Len() > 0:
		m.PrepareWall(decodeDifference(&r), now-m.Ahead, 0)
	}
}

func TestMachinePreparedLikeAtOnce(t *testing.T) {
	var missed [2]int
	for seed := range uint64(max(*commandsFlag/3000, 4)) {
		w := newWalker(t, seed)
		w.open(false)
		w.declare()
		for i := range 600 {
			w.step()
			if i%20 == 0 {
				w.update()
			}
		}
		var times []model.Instant
		plain := NewMachine(RoleAll, topology.New(topology.Limits{}))
		for i, l := range w.log {
			plain.Apply(l.ref, l.cmd, nil)
			if model.CommandKind(l.cmd[0]) == model.CmdTick && len(l.cmd) > model.CommandHeader {
				w.log[i].cmd = wire.AppendUint64(bytes.Clone(l.cmd), uint64(plain.Now)) // as AppendWallTickSince
			}
			times = append(times, plain.Now)
		}
		plain = NewMachine(RoleAll, topology.New(topology.Limits{}))
		early := NewMachine(RoleAll, topology.New(topology.Limits{}))
		plain.step = 2
		early.step = 2
		rng := rand.New(rand.NewPCG(seed, 1))
		for i, l := range w.log {
			seen := map[[2]byte]bool{} // only the next command of each kind is prepared
			for j := i; j < min(i+30, len(w.log)); j++ {
				cmd := w.log[j].cmd
				kind := [2]byte{cmd[0], byte(bit(len(cmd) > model.CommandHeader))}
				for n := rng.IntN(int(2 + seed%8)); n > 0 && !seen[kind]; n-- {
					prepareFor(early, cmd, times[j])
				}
				seen[kind] = true
			}
			want, wantEffects := plain.Apply(l.ref, l.cmd, nil)
			got, effects := early.Apply(l.ref, l.cmd, nil)
			require.Equal(t, want, got, "seed %d, command %d", seed, i)
			require.Equal(t, wantEffects, effects, "seed %d, command %d", seed, i)
			if kind := model.CommandKind(l.cmd[0]); kind == model.CmdUpdate || kind == model.CmdTick || kind == model.CmdPurge {
				early.Check()
				require.True(t, bytes.Equal(plain.AppendTo(nil), early.AppendTo(nil)), "seed %d, command %d: another state", seed, i)
			}
		}
		for i, m := range []*Machine{plain, early} {
			for _, q := range m.Order {
				missed[i] += q.Unprepared()
			}
		}
	}
	require.Less(t, missed[1], missed[0]/2, "hardly anything was prepared")
}

func (s *single) publish(m model.Message) {
	s.apply(model.AppendMessage(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID}), &m,
		model.MessageID{}, nil))
}

func TestMachinePreparesInSteps(t *testing.T) {
	const n, step = 200, 8
	base := model.Settings{Name: "q", Priorities: 4, Dedup: model.Dedup{Window: time.Hour}, Inbox: model.InboxMemory{Window: time.Hour}}
	update := func(change func(*model.Settings)) func(*single) ([]byte, bool) {
		return func(s *single) ([]byte, bool) {
			d := base
			change(&d)
			return AppendUpdate(nil, s.now, 0, d), s.m.PrepareUpdate(s.q.Def.ID, d, s.now)
		}
	}
	wall := func(by time.Duration) func(*single) ([]byte, bool) {
		return func(s *single) ([]byte, bool) {
			since, done := s.m.PrepareWall(model.Instant(by), s.now, time.Second)
			return AppendWallTickSince(nil, s.now, model.Instant(by), since), done
		}
	}
	for name, prepare := range map[string]func(*single) (cmd []byte, done bool){
		"fewer levels":  update(func(d *model.Settings) { d.Priorities = 2 }),
		"ttl":           update(func(d *model.Settings) { d.TTL = time.Minute }),
		"no wait":       update(func(d *model.Settings) { d.TTL = model.NoWait }),
		"groups":        update(func(d *model.Settings) { d.GroupConcurrency = 3 }),
		"window":        update(func(d *model.Settings) { d.Dedup.Window = time.Second }),
		"fewer ids":     update(func(d *model.Settings) { d.Dedup.MaxIDs = 5 }),
		"on duplicate":  update(func(d *model.Settings) { d.Dedup.OnDuplicate = model.BumpWaiting }),
		"inbox":         update(func(d *model.Settings) { d.Inbox.Window = time.Minute }),
		"clock back":    wall(-time.Minute),
		"clock forward": wall(2 * time.Hour),
		"purge": func(s *single) ([]byte, bool) {
			return AppendPurge(nil, s.now, s.q.Def.ID), s.m.PreparePurge(s.q.Def.ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSingle(t, base)
			s.m.step = step
			for i := range n {
				s.publish(model.Message{TTL: time.Hour})
				s.publish(model.Message{})
				s.attach(1, 2)
				for _, kind := range []model.SettleKind{model.SettleReject, model.SettleDone} {
					slot := s.q.ledger.NextDeadline()
					c := model.Settle{Queue: s.q.Def.ID, Consumer: s.consumer(1), Tag: s.q.ledger.At(slot).Tag(), Slot: slot,
						Kind: kind}
					c.Key = model.KeyOf([]byte{byte(i)})
					s.apply(c.AppendTo(nil, s.now))
				}
			}
			for i := range n {
				level := uint8(i % 4)
				s.publish(model.Message{Priority: level, ID: fmt.Sprint(i)})
				s.publish(model.Message{Priority: level, TTL: time.Hour})
				s.publish(model.Message{Priority: level, GroupID: fmt.Sprint(i)})
				s.publish(model.Message{Priority: level, ID: fmt.Sprint("day", i), DeliverAt: time.Unix(0, int64(s.now)).Add(time.Hour)})
			}
			replica, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
			require.NoError(t, err)
			replica.step = step
			var cmd []byte
			steps := 0
			for done := false; !done; steps++ {
				s.now += model.Instant(30 * time.Millisecond)
				cmd, done = prepare(s)
			}
			s.apply(cmd)
			s.m.Check()
			replica.Apply(s.ref, cmd, nil)
			work := replica.Order[1].Unprepared()
			require.GreaterOrEqual(t, work, n-2, "there is nothing to prepare")
			require.GreaterOrEqual(t, steps, work/(3*step), "a step does too much")
			require.Zero(t, s.q.Unprepared())
			require.Zero(t, s.q.prepared)
			require.Equal(t, replica.AppendTo(nil), s.m.AppendTo(nil))
		})
	}
}

// A message that a correction of the clock makes due has all of its TTL, however long the preparation takes.
func TestMachineCorrectionKeepsTTL(t *testing.T) {
	for _, takes := range []time.Duration{time.Second, time.Minute} { // less than is expected, and more
		s := newSingle(t, model.Settings{TTL: time.Millisecond})
		s.m.step = 2
		s.attach(1, 10)
		for range 10 {
			s.publish(model.Message{DeliverAt: time.Unix(0, int64(s.now)).Add(time.Hour)})
		}
		since, _ := s.m.PrepareWall(model.Instant(2*time.Hour), s.now, time.Second)
		s.now += model.Instant(takes)
		s.apply(AppendWallTickSince(nil, s.now, model.Instant(2*time.Hour), since))
		s.apply(AppendTick(nil, since))
		require.EqualValues(t, 10, s.q.Count.Delivered, takes)
	}
}

// Updates make the preparation of a correction begin again, but it ends.
func TestMachineCorrectionEndsBesideUpdates(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.m.step = 2
	for range 10 {
		s.publish(model.Message{DeliverAt: time.Unix(0, int64(s.now)).Add(time.Hour)})
	}
	for n, done := 1, false; !done; n++ {
		require.Less(t, n, 1000)
		_, done = s.m.PrepareWall(1, s.now, 0)
		s.apply(AppendUpdate(nil, s.now, 0, model.Settings{Name: "q", MaxRetries: n}))
	}
}

// Lower limits evict in steps if the update says so, also over snapshots and other updates. The same messages go as at once, which is
// what old logs ask for.
func TestMachineEvictsInSteps(t *testing.T) {
	const low, high, late = stepLimit + 100, 50, 5
	for name, c := range map[string]struct {
		priority uint8
		delay    time.Duration
		limit    int64
		left     int
	}{
		"down to the limit":     {1, 0, 10, 10},
		"up to the new one":     {0, 0, 10, high + late},
		"no delayed ones":       {1, 0, 2, late},
		"delayed for longer":    {0, 2 * time.Hour, 2, late},
		"delayed for less time": {0, time.Minute, 2, 2},
	} {
		run := func(inSteps bool) (left []model.Item, most int) {
			lower := model.Settings{Name: "q", Priorities: 2, MaxMessages: c.limit, Overflow: model.DropHead}
			s := newSingle(t, model.Settings{Priorities: 2})
			publish := func(n int, priority uint8, delay time.Duration) {
				for range n {
					s.publish(model.Message{Priority: priority, Delay: 1, DeliverAt: time.Unix(0, int64(s.now)).Add(delay)})
				}
			}
			restart := func() {
				most = max(most, len(s.effects(EffectFree)))
				s.m.Check()
				m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
				require.NoError(t, err)
				s.out = m.Lead(nil)
				s.m = m
				s.q = m.Order[1]
			}
			publish(high, 1, 0)
			publish(late, 0, time.Hour)
			require.False(t, s.m.EvictsMany(s.q.Def.ID, lower))
			publish(low, 0, 0)
			require.True(t, s.m.EvictsMany(s.q.Def.ID, lower))
			s.apply(AppendEvictInSteps(AppendUpdate(nil, s.now, 0, lower), inSteps))
			s.apply(AppendTick(nil, s.now))
			restart()
			require.Equal(t, low+high+late, s.q.Size(), "lower limits alone evict nothing")
			publish(1, c.priority, c.delay)
			for restart(); s.m.woken == s.now; restart() {
				lower.MaxRetries++
				s.apply(AppendUpdate(nil, s.now, 0, lower))
				s.apply(AppendTick(nil, s.now))
			}
			for m := range s.q.Messages {
				left = append(left, m)
			}
			s.apply(AppendPurge(nil, s.now, s.q.Def.ID))
			require.EqualValues(t, snapshotVersion, s.m.AppendTo(nil)[0])
			return left, most
		}
		want, most := run(false)
		require.Len(t, want, c.left, name)
		require.Greater(t, most, low, name)
		got, most := run(true)
		require.Equal(t, evictStep, most, name)
		require.Equal(t, want, got, name)
	}
}
