package machine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a log under old rules replays as it ran, although its queue went with a dead letter that was due.
func TestExpiryByEarlierRules(t *testing.T) {
	for rules, stays := range map[Rules]bool{RulesAMQP: false, RulesTimers: true} {
		s := newSingle(t, model.Settings{TTL: 4 * time.Second, Expires: 14 * time.Second, DeadLetter: model.DeadLetter{RoutingKey: "work"}})
		s.apply(rules.AppendTo(nil, s.now))
		s.enqueue(0)
		s.now += model.Instant(16 * time.Second)
		s.apply(AppendOpen(nil, s.now, true))
		require.Equal(t, stays, s.m.Queues[s.q.Def.ID] != nil)
	}
}

// Goal: under RulesTimers all replicas agree, no queue expires with a dead letter in it, and a queue that waits for its dead letters asks
// for no endless ticks. Method: random commands with jumps of the time, to a machine that runs through and to one that is restored after
// each command, and so has other timers.
func TestDowntimeWalk(t *testing.T) {
	expired, waited := 0, 0
	for seed := range uint64(testenv.Size(testenv.Quick(8, 25), 1000)) {
		w := &rulesWalk{Rand: rand.New(rand.NewPCG(uint64(testenv.Seed()), seed)), now: model.Instant(1_800_000_000 * time.Second)}
		w.m = NewMachine(RoleAll, topology.New(topology.Limits{}))
		restored := NewMachine(RoleAll, topology.New(topology.Limits{}))
		var dead []Effect
		ref := logapi.Ref(0)
		apply := func(cmd []byte) Applied {
			ref++
			before := append([]*Queue(nil), w.m.Order...)
			res, out := w.m.Apply(ref, cmd, nil)
			w.m.Check()
			got, _ := restored.Apply(ref, cmd, nil)
			state := w.m.AppendTo(nil)
			require.True(t, res.Answer.Code == got.Answer.Code && bytes.Equal(state, restored.AppendTo(nil)), "seed %d, ref %d", seed, ref)
			var err error
			restored, err = DecodeMachine(state, func(logapi.Ref) {})
			require.NoError(t, err)
			for _, e := range out {
				if e.Kind == EffectForward {
					dead = append(dead, e)
				}
			}
			for _, q := range before {
				if q.dropped {
					expired++
					require.Equal(t, q.Count.Dead, q.Count.Moved, "seed %d, ref %d", seed, ref)
				}
			}
			return res
		}
		queues := make([]model.Declaration, 4)
		for i := range queues {
			queues[i] = model.Settings{
				Name: fmt.Sprint("q", i), DeadLetter: model.DeadLetter{RoutingKey: fmt.Sprint("q", w.IntN(5))},
				AckDeadline: 3 * time.Second,
				TTL:         oneOf(w, 0, model.NoWait, 4*time.Second), Expires: oneOf(w, 0, 5*time.Second, 14*time.Second),
				MaxRetries: oneOf(w, model.NoRetry, 2), Retry: model.Backoff{Min: time.Second},
			}
		}
		apply(RulesTimers.AppendTo(nil, 0))
		apply(AppendOpen(nil, w.now, false))
		for range 120 {
			w.now += model.Instant(oneOf(w, 0, 0, 0, 300*time.Millisecond, 2*time.Second, 9*time.Second))
			id, consumer := oneOf(w, w.m.Order...).Def.ID, model.ConsumerID(w.m.session)<<32|1
			switch n := w.IntN(20); {
			case n < 4:
				apply(AppendDeclare(nil, w.now, 0, topology.Limits{}, []model.Declaration{oneOf(w, queues...)}))
			case n < 10:
				m := model.Message{TTL: oneOf(w, 0, time.Second, 8*time.Second)}
				apply(model.AppendMessage(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, w.now), []model.QueueID{id}), &m,
					model.MessageID{}, nil))
			case n < 12:
				apply(Attach{Queue: id, Consumer: consumer}.AppendTo(nil, w.now))
				w.now += model.Instant(oneOf(w, 0, 9*time.Second))
				apply(Take{Queue: id, Consumer: consumer}.AppendTo(nil, w.now))
			case n < 15 && len(dead) > 0:
				apply(AppendForwarded(nil, w.now, dead[0].Queue, dead[0].Seq))
				dead = dead[1:]
			case n == 15:
				apply(AppendOpen(nil, w.now, true))
			case n == 16:
				apply(AppendPace(nil, w.now))
			default:
				apply(AppendTick(nil, w.now))
				apply(AppendTick(nil, w.now))
				require.True(t, w.m.woken == 0 || w.m.woken > w.m.Now, "seed %d, ref %d: ticks do not end", seed, ref)
				keptForDeadLetters := func(q *Queue) bool { return q.expired(w.m.Now) && q.HasPendingDeadLetters(w.m.Now) }
				waited += int(bit(slices.ContainsFunc(w.m.Order, keptForDeadLetters)))
			}
		}
	}
	require.Greater(t, expired, 25)
	require.Greater(t, waited, 25)
}
