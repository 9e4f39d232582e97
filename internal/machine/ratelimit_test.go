package machine

import (
	"math/big"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: for any rate and any demand, no period has more deliveries than Rate allows, and a queue that always has messages reaches exactly
// that number. Method: a thousand random rates. For every period from one delivery to another, the deliveries are compared with the
// formula, in big numbers. Now and then the machine is restored from a snapshot, or its clock lags.

// anyRate is of any size that is allowed.
func anyRate(rng *rand.Rand) model.Rate {
	size := func(most int64) int64 { // every order of magnitude is as likely
		n := int64(1)
		for n < most && rng.IntN(4) > 0 {
			n = n*10 + rng.Int64N(10)
		}
		return min(n, most)
	}
	for {
		r := model.Rate{Deliveries: int(size(model.MaxRate)), Per: time.Duration(size(int64(model.MaxDelay))),
			Burst: int(size(model.MaxRate))}
		if rng.IntN(2) == 0 {
			r.Burst = 1 + rng.IntN(20)
		}
		if r.Validate() == nil {
			return r
		}
	}
}

// mostIn returns how many deliveries r allows in w nanoseconds.
func mostIn(r model.Rate, w model.Instant) *big.Int {
	n := new(big.Int).Mul(big.NewInt(int64(w)), big.NewInt(int64(r.Deliveries)))
	return n.Add(n.Div(n, big.NewInt(int64(r.Per))), big.NewInt(int64(r.Burst)))
}

// nth is the earliest time, from the first delivery, of a number of deliveries. ok is false if that is centuries.
func nth(r model.Rate, n int) (at model.Instant, ok bool) {
	more := new(big.Int).Mul(big.NewInt(int64(n-r.Burst)), big.NewInt(int64(r.Per)))
	more.Add(more, big.NewInt(int64(r.Deliveries-1)))
	more.Div(more, big.NewInt(int64(r.Deliveries)))
	return model.Instant(max(0, more.Int64())), more.Cmp(big.NewInt(20*int64(model.MaxDelay))) < 0
}

func TestRateInEveryStretch(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	total, held := 0, 0
	rates := testenv.Size(testenv.Quick(30, 100), 400)
	for range rates {
		r := anyRate(rng)
		s := newSingle(t, model.Settings{Rate: r, MaxRetries: model.NoLimit, AckDeadline: model.MaxAckDeadline})
		s.attach(1, 0)
		s.attach(2, 1+rng.IntN(5))
		var times []model.Instant
		step := max(1, int64(r.Per)/int64(r.Deliveries)) // how much time passes, about
		for range 100 {
			for range rng.IntN(3) {
				s.enqueue(0)
				times = handed(s, times)
			}
			switch rng.IntN(5) {
			case 0:
				s.now += model.Instant(rng.Int64N(2 * step))
			case 1:
				s.now += model.Instant(min(rng.Int64N(30)*step, int64(model.MaxDelay)/200))
			case 2:
				if at := s.q.RateLimitedUntil(s.now); at != 0 {
					s.now = at
				}
			case 3:
				s.now -= model.Instant(rng.Int64N(int64(time.Hour)))
			}
			switch rng.IntN(5) {
			case 0:
				res := s.apply(Take{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now))
				if res.Answer.Code == AnswerOK {
					times = append(times, s.m.Now)
				} else if res.Answer.Code == AnswerHeld {
					held++
				}
			case 1:
				s.apply(AckUpTo{s.q.Def.ID, s.consumer(2), 1 << 60}.AppendTo(nil, s.now))
			case 2:
				m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
				require.NoError(t, err)
				s.m = m
				s.q = m.Order[1]
				s.out = nil
			default:
				s.apply(AppendTick(nil, s.now))
			}
			times = handed(s, times)
		}
		s.m.Check()
		for i := range times {
			for j := i; j < len(times); j++ {
				if most := mostIn(r, times[j]-times[i]+1); most.Cmp(big.NewInt(int64(j-i+1))) < 0 {
					require.Fail(t, "too many", "%+v: %d in %d ns, at most %d", r, j-i+1, times[j]-times[i]+1, most)
				}
			}
		}
		total += len(times)
	}
	require.Greater(t, total, 25*rates)
	require.Greater(t, held, 5*rates/2)
}

// handed adds the time of each delivery of the last command.
func handed(s *single, times []model.Instant) []model.Instant {
	for range s.effects(EffectDeliver) {
		times = append(times, s.m.Now)
	}
	s.out = s.out[:0]
	return times
}

// A queue that always has messages, and a consumer that takes them, makes each delivery at the very first moment that is allowed, without
// a drift however long, and is woken for nothing else.
func TestRateIsReached(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	rates := []model.Rate{
		{Deliveries: 3, Per: time.Second, Burst: 1}, {Deliveries: 7, Per: time.Second, Burst: 7}, {Deliveries: 1, Per: time.Hour, Burst: 2},
		{Deliveries: model.MaxRate, Per: time.Second, Burst: 5}, {Deliveries: 999_983, Per: 999_999_937, Burst: 1},
		{Deliveries: model.MaxRate, Per: model.MaxDelay, Burst: 1}, {Deliveries: model.MaxRate, Per: 1, Burst: model.MaxRate},
		{Deliveries: 1, Per: 1, Burst: 1}, {Deliveries: model.MaxRate - 1, Per: model.MaxDelay - 1, Burst: 9},
		{Deliveries: 1, Per: model.MaxDelay, Burst: 1},
	}
	for range testenv.Quick(10, 90) {
		rates = append(rates, anyRate(rng))
	}
	for _, r := range rates {
		s := newSingle(t, model.Settings{Rate: r, AckDeadline: model.MaxAckDeadline})
		s.attach(1, 1)
		start, tag, wake := s.now, uint64(0), model.Instant(0)
		var slot model.SlotID
		s.enqueue(0)
		wake, tag, slot = told(s, wake, tag, slot)
		for n := 1; n < 1000; n++ {
			after, ok := nth(r, n)
			if !ok {
				break
			}
			want := start + after
			for s.m.Now < want { // the deadline of the delivery that is acked below may ring before
				require.Equal(t, tag, uint64(n-1))
				require.NotZero(t, wake)
				require.LessOrEqual(t, wake, want, "%+v: nobody is woken for delivery %d", r, n)
				s.now = wake
				s.apply(AppendTick(nil, s.now))
				wake, tag, slot = told(s, wake, tag, slot)
			}
			require.Equal(t, uint64(n), tag, "%+v: delivery %d is late", r, n)
			s.enqueue(0)
			wake, tag, slot = told(s, wake, tag, slot)
			s.apply(model.Settle{Queue: s.q.Def.ID, Consumer: s.consumer(1), Tag: uint64(n), Slot: slot}.AppendTo(nil, s.now))
			wake, tag, slot = told(s, wake, tag, slot)
			if rng.IntN(50) == 0 {
				m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
				require.NoError(t, err)
				s.out = m.Lead(nil)
				s.m = m
				s.q = m.Order[1]
				wake, tag, slot = told(s, wake, tag, slot)
			}
		}
	}
}

// told is when to wake the machine next, and the last delivery.
func told(s *single, wake model.Instant, tag uint64, slot model.SlotID) (model.Instant, uint64, model.SlotID) {
	for _, e := range s.out {
		switch e.Kind {
		case EffectWake:
			wake = e.At
		case EffectDeliver:
			tag = e.Tag
			slot = e.Slot
		}
	}
	s.out = s.out[:0]
	return wake, tag, slot
}
