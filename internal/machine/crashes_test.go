package machine

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a message that ends its process is told from its neighbours. Method: consumers that are lost, on a machine of one queue.

func newContaining(t *testing.T, def model.Settings) *single {
	s := newSingle(t, def)
	s.apply(RulesTaggedState.AppendTo(nil, 0))
	return s
}

// after advances the time, and returns the deliveries of the tick.
func (s *single) after(d time.Duration) []Effect {
	s.now += model.Instant(d)
	s.apply(AppendTick(nil, s.now))
	return s.effects(EffectDeliver)
}

func (s *single) attachID(id model.ConsumerID, prefetch int32) []Effect {
	s.apply(Attach{Queue: s.q.Def.ID, Consumer: id, Prefetch: prefetch}.AppendTo(nil, s.now))
	return s.effects(EffectDeliver)
}

func (s *single) leasedAttach(id model.ConsumerID, prefetch int32) []byte {
	lease := model.ClientLease{Key: model.ClientKey{byte(id)}, Length: ledger.NodeLease}
	return AttachLeased{Attach: Attach{Queue: s.q.Def.ID, Consumer: id, Prefetch: prefetch}, ClientLease: lease}.AppendTo(nil, s.now)
}

func (s *single) attachLeased(n int) { s.apply(s.leasedAttach(s.consumer(n), 1)) }

func (s *single) lose(id model.ConsumerID) {
	s.apply(Detach{Queue: s.q.Def.ID, Consumer: id, Failed: true}.AppendTo(nil, s.now))
	s.m.Check()
	s.reload()
}

func (s *single) act(e Effect, action SuspectAction) uint64 {
	return s.apply(Suspect{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Action: action}.AppendTo(nil, s.now)).Answer.Code
}

func settlementOf(e Effect) model.Settle {
	return model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot}
}

func (s *single) end(e Effect, kind model.SettleKind, pause time.Duration) []Effect {
	c := settlementOf(e)
	c.Kind = kind
	c.Pause = pause
	s.apply(c.AppendTo(nil, s.now))
	return s.effects(EffectDeliver)
}

// crash delivers all that is ready to a consumer, which starts the first message if that is a suspect, and is lost.
func (s *single) crash(action SuspectAction) []Effect {
	got := s.attachID(s.consumer(1), 10)
	if len(got) > 0 && got[0].Crashes > 0 {
		require.Equal(s.t, AnswerOK, s.act(got[0], action))
		s.reload()
	}
	s.lose(s.consumer(1))
	return got
}

// nextDue returns how long the first delayed message still waits, or 0 if there is none.
func (s *single) nextDue() time.Duration {
	if btree.Len(s.q.delayed) == 0 {
		return 0
	}
	d, _ := btree.Min(s.q.delayed)
	return time.Duration(d.at - s.now)
}

func TestOnlyAStartedSuspectCountsACrash(t *testing.T) {
	s := newContaining(t, model.Settings{})
	s.enqueue(0)
	s.enqueue(0)
	for range model.DefaultRetries + 1 {
		require.Len(t, s.crash(StartAlone), 2, "without a backoff nothing waits")
	}
	dead, _ := btree.Min(s.q.dying)
	require.EqualValues(t, 1, dead.Seq)
	require.Contains(t, dead.note, "21 deliveries in a row")
	neighbour := s.attachID(s.consumer(1), 10)[0]
	require.Equal(t, []uint32{2, 2, 3}, []uint32{uint32(neighbour.Crashes), neighbour.Failures, neighbour.Deliveries})
}

func TestASuspectWaitsLongerEachTime(t *testing.T) {
	s := newContaining(t, model.Settings{Retry: model.Backoff{Min: time.Second}})
	s.enqueue(0)
	for _, mean := range []time.Duration{0, 30 * time.Second, 5 * time.Minute, time.Hour, 8 * time.Hour, 8 * time.Hour} {
		require.Len(t, s.crash(StartAlone), 1)
		require.InDelta(t, mean, s.nextDue(), float64(mean/2))
		s.after(s.nextDue())
	}
}

func TestASuspectKeepsHalfOfItsTTL(t *testing.T) {
	s := newContaining(t, model.Settings{Retry: model.Backoff{Min: time.Second}, TTL: 10 * time.Second})
	s.enqueue(0)
	s.crash(StartAlone)
	s.after(2 * time.Second)
	s.crash(StartAlone)
	require.Equal(t, 4*time.Second, s.nextDue())
}

func TestMaxCrashes(t *testing.T) {
	discard := model.DeadLetter{Discard: true}
	for name, c := range map[string]struct {
		def     model.Settings
		message model.Message
		action  SuspectAction
		dies    bool
	}{
		"alone":                  {def: model.Settings{MaxCrashes: 4}, action: StartAlone, dies: true},
		"never discarded":        {def: model.Settings{MaxCrashes: 4, DeadLetter: discard}, action: StartAlone, dies: true},
		"beside another suspect": {def: model.Settings{MaxCrashes: 4}, action: StartShared},
		"off":                    {def: model.Settings{MaxCrashes: model.NoLimit}, action: StartAlone},
		"endless retries":        {def: model.Settings{MaxCrashes: 4, MaxRetries: model.NoLimit}, action: StartAlone},
		"its own endless retries": {
			def: model.Settings{MaxCrashes: 4}, message: model.Message{MaxRetries: model.NoLimit}, action: StartAlone,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newContaining(t, c.def)
			s.enqueueMessage(c.message)
			for range 4 {
				require.Len(t, s.crash(c.action), 1)
			}
			require.Equal(t, c.dies, s.q.HasDying())
			require.Equal(t, 1, s.q.Size())
			require.Equal(t, c.dies, s.q.crashes.Suspects() == 0)
		})
	}
}

func TestASuspectThatIsJoinedIsNotAlone(t *testing.T) {
	s := newContaining(t, model.Settings{MaxCrashes: 3})
	s.enqueue(0)
	s.crash(StartAlone)
	s.crash(StartAlone)
	got := s.attachID(s.consumer(1), 1)[0]
	s.act(got, StartShared)
	s.act(got, StartAlone) // the two come from different goroutines, in any order
	s.lose(s.consumer(1))
	require.False(t, s.q.HasDying())
}

func TestWhatClearsASuspect(t *testing.T) {
	step := model.JournalWrite{Kind: model.EntryStep, Name: "step", Value: "1"}
	for name, c := range map[string]struct {
		do     func(*single, Effect)
		clears bool
	}{
		"a nack":    {func(s *single, e Effect) { s.end(e, model.SettleNack, 0) }, true},
		"a release": {func(s *single, e Effect) { s.end(e, model.SettleRelease, 0) }, true},
		"a step": {func(s *single, e Effect) {
			s.record(settlementOf(e), step)
		}, true},
		"a requeue":   {func(s *single, e Effect) { s.end(e, model.SettleRelease, model.NotStarted) }, false},
		"a shutdown":  {func(s *single, e Effect) { s.apply(Detach{Queue: e.Queue, Consumer: e.Consumer}.AppendTo(nil, s.now)) }, false},
		"a long wait": {func(s *single, _ Effect) { s.after(time.Hour) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newContaining(t, model.Settings{})
			s.enqueue(0)
			s.crash(StartAlone)
			s.crash(StartAlone)
			got := s.attachID(s.consumer(1), 1)[0]
			s.act(got, StartAlone)
			c.do(s, got)
			s.m.Check()
			require.Equal(t, c.clears, s.q.crashes.Suspects() == 0)
		})
	}
}

func TestARepeatedMissedDeadlineMayBeACrash(t *testing.T) {
	const deadline = 2 * time.Second
	lose := func(s *single, e Effect) { s.lose(e.Consumer) }
	extend := func(s *single, e Effect) {
		s.end(e, model.SettleExtend, time.Hour)
		s.act(e, ConfirmMiss)
	}
	for name, c := range map[string]struct {
		alone    bool
		do       func(*single, Effect)
		timedOut uint64
		suspects int
	}{
		"the client answers":       {do: func(s *single, e Effect) { s.act(e, ConfirmMiss) }, timedOut: 2},
		"the client is silent":     {do: func(s *single, _ Effect) { s.after(2 * ledger.NodeLease) }, timedOut: 2},
		"the client is lost":       {do: lose, timedOut: 1, suspects: 1},
		"it has missed both":       {alone: true, do: lose, timedOut: 1},
		"an extension comes first": {do: extend, timedOut: 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newContaining(t, model.Settings{AckDeadline: deadline})
			s.enqueue(0)
			s.attachLeased(1)
			if !c.alone {
				s.attachLeased(2)
			}
			again := s.after(deadline)
			require.Len(t, again, 1, "the first deadline passes as any other")
			require.Empty(t, s.after(deadline))
			require.Len(t, s.effects(EffectOverdue), 1)
			s.reload()
			c.do(s, again[0])
			require.Equal(t, c.timedOut, s.q.Count.TimedOut)
			require.Equal(t, c.suspects, s.q.crashes.Suspects())
		})
	}
}

func TestASuspectThatWaitsInADeadProcessMissesNoDeadline(t *testing.T) {
	s := newContaining(t, model.Settings{AckDeadline: time.Second})
	s.enqueue(0)
	s.crash(StartAlone)
	s.crash(StartAlone)
	s.attachLeased(1)
	s.after(ledger.NodeLease)
	s.lose(s.consumer(1))
	require.EqualValues(t, 2, s.q.Count.Failed)
}

func TestOnlyASuspectWithABackoffIsPostponed(t *testing.T) {
	for backoff, want := range map[time.Duration]uint64{0: AnswerHeld, time.Second: AnswerOK} {
		s := newContaining(t, model.Settings{Retry: model.Backoff{Min: backoff}})
		s.enqueue(0)
		s.crash(StartAlone)
		s.crash(StartAlone)
		s.after(time.Minute)
		require.Equal(t, want, s.act(s.attachID(s.consumer(1), 1)[0], Postpone))
		require.Equal(t, want == AnswerOK, s.nextDue() > 0)
		require.Equal(t, 1, s.q.crashes.Suspects())
	}
}

func TestCrashesAreCountedOnlyForGoConsumersUnderTheNewRules(t *testing.T) {
	for rules, kind := range map[Rules]model.ConsumerID{RulesTenants: 0, RulesTaggedState: model.AMQPConsumerBit} {
		s := newSingle(t, model.Settings{Retry: model.Backoff{Min: time.Second}})
		s.apply(rules.AppendTo(nil, 0))
		s.enqueue(0)
		for failures := range uint32(5) {
			got := s.attachID(s.consumer(1)|kind, 1)
			require.Equal(t, failures, got[0].Failures)
			require.Zero(t, got[0].Crashes)
			s.lose(s.consumer(1) | kind)
		}
	}
}

// Goal: crashes, starts and failing consumers keep the invariants, and a replica that starts from any snapshot does the same.
func TestContainmentIsDeterministic(t *testing.T) {
	for seed := range uint64(testenv.Size(testenv.Quick(4, 12), 500)) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		def := model.Settings{MaxCrashes: 4, MaxRetries: 8, AckDeadline: 15 * time.Second, Priorities: 2}
		if seed%2 == 0 {
			def.Retry = model.Backoff{Min: time.Second, AtTail: seed%4 == 0}
		}
		s := newContaining(t, def)
		s.m.step = 2 // so that a purge is prepared
		if seed%3 == 0 {
			s.apply(paceBy(2))
		}
		var held []Effect
		for range 300 {
			cmd := drawContainment(rnd, s, &held)
			mirror := restored(t, s.m)
			answer := s.apply(cmd).Answer
			same, out := mirror.Apply(s.ref, cmd, nil)
			s.m.Check()
			require.Equal(t, answer, same.Answer, "seed %d", seed)
			require.Equal(t, s.m.AppendTo(nil), mirror.AppendTo(nil), "seed %d", seed)
			out = slices.DeleteFunc(out, func(e Effect) bool { return e.Kind != EffectDeliver })
			require.True(t, slices.Equal(out, s.effects(EffectDeliver)), "seed %d", seed)
			held = append(held[max(len(held)-8, 0):], out...)
		}
		_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.NoError(t, err)
	}
}

func drawContainment(rnd *rand.Rand, s *single, held *[]Effect) []byte {
	id := s.consumer(1 + rnd.IntN(4))
	if id == s.consumer(4) {
		id |= model.AMQPConsumerBit
	}
	e, _ := pickOne(rnd, *held)
	switch n := rnd.IntN(40); {
	case n < 4:
		m := model.Message{Priority: uint8(n % 2), GroupID: []string{"", "", "a", "b"}[n]}
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
		return model.AppendMessage(cmd, &m, model.MessageID{}, nil)
	case n < 8:
		return s.leasedAttach(id, 2)
	case n < 12:
		return Attach{Queue: s.q.Def.ID, Consumer: id, Prefetch: 2}.AppendTo(nil, s.now)
	case n < 18:
		return Detach{Queue: s.q.Def.ID, Consumer: id, Failed: n > 12}.AppendTo(nil, s.now)
	case n < 26:
		return Suspect{Queue: s.q.Def.ID, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Action: SuspectAction(1 + n%4)}.AppendTo(nil, s.now)
	case n < 35:
		kind := []model.SettleKind{model.SettleAck, model.SettleRelease, model.SettleNack}[min(n-26, 2)]
		settle := model.Settle{Queue: s.q.Def.ID, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: kind}
		if kind == model.SettleRelease && rnd.IntN(2) == 0 {
			settle.Pause = model.NotStarted
			settle.Note = model.Unsent
		}
		return settle.AppendTo(nil, s.now)
	case n == 35 && rnd.IntN(4) == 0:
		return AppendPurge(nil, s.now, s.q.Def.ID)
	}
	s.now += model.Instant(time.Millisecond << rnd.IntN(19))
	return AppendTick(nil, s.now)
}
