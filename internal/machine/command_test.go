package machine

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: commands, loans in answers and refusals mean the same after they went through a log. Method: round trips
// of drawn values; tables for what has few values.

// header reads the front of a command.
func header(t require.TestingT, cmd []byte, kind CommandKind, at Instant) wire.Reader {
	r := wire.NewReader(cmd)
	require.Equal(t, byte(kind), r.Byte())
	require.Equal(t, uint64(at), r.Uint64())
	return r
}

func TestCommandRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		at := Instant(rapid.Int64().Draw(t, "at"))
		queue := QueueID(rapid.Uint64().Draw(t, "queue"))
		who := ConsumerID(rapid.Uint64().Draw(t, "consumer"))
		tag, flag := rapid.Uint64().Draw(t, "tag"), rapid.Bool().Draw(t, "flag")

		a := Attach{
			queue, who, int32(rapid.IntRange(0, MaxPrefetch).Draw(t, "prefetch")),
			int32(rapid.IntRange(-MaxConsumerPriority, MaxConsumerPriority).Draw(t, "priority")), flag,
		}
		r := header(t, a.AppendTo(nil, at), CmdAttach, at)
		require.Equal(t, a, decodeAttach(&r))
		require.NoError(t, r.Done())

		d := Detach{queue, who, flag}
		r = header(t, d.AppendTo(nil, at), CmdDetach, at)
		require.Equal(t, d, decodeDetach(&r))
		require.NoError(t, r.Done())

		s := Settle{
			Queue: queue, Consumer: who, Tag: tag, Slot: SlotID(rapid.Int32Range(0, math.MaxInt32).Draw(t, "slot")),
			Verdict: Verdict(rapid.IntRange(0, int(VerdictDone)).Draw(t, "verdict")),
		}
		switch s.Verdict {
		case VerdictAck:
		case VerdictDone:
			s.Key = IDKey{rapid.Uint64().Draw(t, "high"), rapid.Uint64().Draw(t, "low")}
		default:
			s.Pause = time.Duration(rapid.Int64Range(math.MinInt64, int64(MaxDelay)).Draw(t, "pause"))
			s.Note = rapid.String().Draw(t, "note")
		}
		r = header(t, s.AppendTo(nil, at), CmdSettle, at)
		require.Equal(t, s, decodeSettle(&r))
		require.NoError(t, r.Done())

		u := AckUpTo{queue, who, tag}
		r = header(t, u.AppendTo(nil, at), CmdAckUpTo, at)
		require.Equal(t, u, decodeAckUpTo(&r))
		require.NoError(t, r.Done())

		var list []byte
		var acked []Settle
		before := uint64(0)
		for range rapid.IntRange(0, 50).Draw(t, "acks") {
			l := Settle{Tag: rapid.Uint64().Draw(t, "acked"), Slot: SlotID(rapid.Int32Range(0, math.MaxInt32).Draw(t, "slot"))}
			list = AppendAck(list, l.Tag, before, l.Slot)
			acked = append(acked, l)
			before = l.Tag
		}
		cmd := AppendAcks(nil, at, queue, who, list, len(list)+rapid.IntRange(0, 30).Draw(t, "room"))
		r = header(t, cmd, CmdAcks, at)
		l := decodeAcks(&r)
		require.NoError(t, r.Done())
		require.Equal(t, []any{queue, who}, []any{l.queue, l.consumer})
		for tag, slot := range l.All {
			require.Equal(t, acked[0], Settle{Tag: tag, Slot: slot})
			acked = acked[1:]
		}
		require.Empty(t, acked)
		r = header(t, append(cmd, 1), CmdAcks, at) // what is not filled is zero
		decodeAcks(&r)
		require.ErrorIs(t, r.Done(), wire.ErrMalformed)

		k := Take{queue, who}
		r = header(t, k.AppendTo(nil, at), CmdTake, at)
		require.Equal(t, k, decodeTake(&r))
		require.NoError(t, r.Done())

		back := make([]Recall, rapid.IntRange(0, 3).Draw(t, "recalls"))
		for i := range back {
			back[i] = Recall{queue, who + ConsumerID(i), tag, a.Prefetch}
		}
		r = header(t, AppendRecalls(nil, at, back), CmdRecall, at)
		require.Equal(t, back, decodeRecalls(&r))
		require.NoError(t, r.Done())

		n := Change{
			Queue: queue, What: ChangeKind(rapid.IntRange(1, int(ChangeReplay)).Draw(t, "what")),
			Priority: rapid.Byte().Draw(t, "priority"), Ref: engine.Ref(rapid.Uint64().Draw(t, "ref")),
			Position: Position{
				Seq: rapid.Uint64().Draw(t, "seq"), at: Instant(rapid.Int64().Draw(t, "until")), slot: s.Slot,
				State: State(rapid.IntRange(0, int(StateDying)).Draw(t, "state")), level: rapid.Byte().Draw(t, "level"),
			},
		}
		if n.What == ChangeCancel {
			n.Abort = n.Priority%2 == 1
			n.Priority = 0
		}
		r = header(t, n.AppendTo(nil, at), CmdChange, at)
		require.Equal(t, n, decodeChange(&r))
		require.NoError(t, r.Done())

		limits := TopologyLimits{
			Queues: rapid.IntRange(0, MaxQueues).Draw(t, "queues"), Exchanges: rapid.IntRange(0, route.MaxExchanges).Draw(t, "exchanges"),
			Bindings: rapid.IntRange(0, route.MaxBindings).Draw(t, "bindings"), Schedules: rapid.IntRange(0, MaxSchedules).Draw(t,
				"schedules"),
		}
		r = header(t, AppendDeclare(nil, at, 77, limits, nil), CmdDeclare, at)
		require.Equal(t, limits.withDefaults(), decodeLimits(&r))
		require.EqualValues(t, 77, r.Uint64())
		require.Empty(t, decodeDeclarations(&r))
		require.NoError(t, r.Done())

		r = header(t, AppendForwarded(nil, at, queue, tag), CmdForwarded, at)
		require.Equal(t, []uint64{uint64(queue), tag}, []uint64{r.Uvarint(), r.Uvarint()})
		require.NoError(t, r.Done())

		r = header(t, AppendPurge(nil, at, queue), CmdPurge, at)
		require.Equal(t, uint64(queue), r.Uvarint())
		require.NoError(t, r.Done())

		r = header(t, AppendOpen(nil, at, flag), CmdOpen, at)
		require.Equal(t, flag, r.Bool())
		require.NoError(t, r.Done())

		due := Instant(rapid.Int64Range(1, math.MaxInt64-10).Draw(t, "due"))
		f := Fire{ScheduleID(queue), due, OutcomeHere, due + 3, due + 4, tag}
		if flag {
			f.Outcome = OutcomeNone
			f.Fire = 0
		}
		r = header(t, f.AppendTo(nil, at), CmdFire, at)
		require.Equal(t, f, DecodeFire(&r))
		require.NoError(t, r.Done())

		r = header(t, AppendEnter(nil, at, tag, flag), CmdEnter, at)
		require.Equal(t, tag, r.Uvarint())
		require.Equal(t, flag, r.Bool())
		require.NoError(t, r.Done())

		refused := []Refusal{{queue, refusedReasonOf(flag), uint32(tag), tag}, {queue + 1, RefusedFull, 0, 0}}
		answer := refusedAnswer(3, refused)
		require.Equal(t, AnswerFull, answer.Code)
		kept, got, err := DecodeRefused(answer.Data)
		require.NoError(t, err)
		require.Equal(t, 3, kept)
		require.Equal(t, refused, got)
		cut, more := answer.Data[:len(answer.Data)-1], append(answer.Data, 0)
		for _, bad := range [][]byte{nil, {0}, {0, 1, 1, 0, 0, 0}, {0, 1, 1, 4, 0, 0}, cut, more} {
			_, _, err := DecodeRefused(bad)
			require.ErrorIs(t, err, wire.ErrMalformed)
		}

		r = header(t, AppendTick(nil, at), CmdTick, at)
		require.NoError(t, r.Done())
	})
}

func refusedReasonOf(flag bool) RefusalReason {
	if flag {
		return RefusedWaits
	}
	return RefusedLarge
}

// The numbers of kinds and answers are part of the format.
func TestCommandNumbers(t *testing.T) {
	numbers := []CommandKind{
		1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33,
		34, 35, 36, 37, 38, 39, 40, 41,
	}
	require.Equal(t, numbers, []CommandKind{
		CmdEnqueue, CmdAttach, CmdDetach, CmdSettle, CmdAckUpTo, CmdTake, CmdTick, CmdOpen, CmdDeclare, CmdRemove, CmdMove,
		CmdForwarded, CmdPurge, CmdChange, CmdUpdate, CmdQueueUpdate, CmdTransaction, CmdFire, CmdPause, CmdEnter, CmdRetire,
		CmdAcks, CmdRecall, CmdLead, CmdMember, CmdDropSession, CmdPrepare, CmdPlace, CmdTransfer, CmdForget, CmdPace, CmdReconcile,
		CmdRules, CmdSeal, CmdRemoveSealed, CmdUnseal, CmdFlowAdd, CmdFlow, CmdParcel, CmdProgress, CmdCancel,
	})
	require.Equal(t, []Verdict{0, 1, 2, 3, 4, 5}, []Verdict{
		VerdictAck, VerdictNack, VerdictReject, VerdictRelease, VerdictExtend, VerdictDone,
	})
	require.Equal(t, []uint64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 1 << 32}, []uint64{
		AnswerOK, AnswerGone, AnswerStale, AnswerEmpty, AnswerError, AnswerTooMany, AnswerAbsent, AnswerNotWaiting, AnswerTargetGone,
		AnswerHeld, AnswerFull, AnswerNumber,
	})
	require.Equal(t, []DeathReason{1, 2, 3, 4}, []DeathReason{DeadRejected, DeadLimit, DeadExpired, DeadLength})
	require.Equal(t, []ChangeKind{1, 2, 3, 4, 5, 6}, []ChangeKind{
		ChangeCancel, ChangePromote, ChangePriority, ChangeReplayed, ChangeEdit, ChangeReplay,
	})
	require.Equal(t, []State{1, 2, 3, 4}, []State{StateReady, StateDelayed, StateUnacked, StateDying})
	// One command whose bytes are known: a change here is a change of the format.
	require.Equal(t,
		[]byte{4, 8, 7, 6, 5, 4, 3, 2, 1, 2, 0x81, 0x80, 0x80, 0x80, 0x10, 3, 5, 1, 1, 2, 'n', 'o'},
		Settle{2, 1<<32 | 1, 3, 5, VerdictNack, -1, "no", IDKey{}, ""}.AppendTo(nil, 0x0102030405060708))
}

func TestTakenLoanRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u64 := rapid.Uint64()
		want := Effect{
			Kind: EffectDeliver, Queue: QueueID(u64.Draw(t, "queue")), Consumer: ConsumerID(u64.Draw(t, "consumer")),
			Tag: u64.Draw(t, "tag"), Slot: SlotID(rapid.Int32().Draw(t, "slot")), Seq: u64.Draw(t, "seq"),
			Ref:  engine.Ref(u64.Draw(t, "ref")),
			Size: rapid.Uint32().Draw(t, "size"), Deliveries: rapid.Uint32().Draw(t, "deliveries"),
			Failures: rapid.Uint32().Draw(t, "failures"), At: Instant(rapid.Int64().Draw(t, "at")),
			Arrived: Instant(rapid.Int64().Draw(t, "arrived")),
		}
		b := want.appendTo(nil)
		got, err := DecodeLoanEffect(b)
		require.NoError(t, err)
		require.Equal(t, want, got)
		_, err = DecodeLoanEffect(b[:len(b)-1])
		require.Error(t, err)
		_, err = DecodeLoanEffect(append(b, 0))
		require.Error(t, err)
	})
}

// A refusal says and matches the same on both sides of a log.
func TestAnswerErrorRoundTrip(t *testing.T) {
	invalidErr := &engine.InvalidError{Field: "Queue.Name", Reason: "is empty"}
	pre := &engine.PreconditionError{Object: `queue "q"`, Fields: []engine.FieldDiff{
		{Field: "Priorities", Have: "1", Want: "4"}, {Field: "Retry.Min", Have: "0s", Want: "1s"},
	}}
	all := []error{invalidErr, pre, &engine.PreconditionError{Object: "nothing"}, errors.New("of no kind")}
	for _, s := range wireSentinels {
		all = append(all, s, fmt.Errorf("queue %q: %w", "q", s))
	}
	for _, want := range all {
		got := DecodeError(appendError(nil, want))
		require.Equal(t, want.Error(), got.Error())
		require.Equal(t, sentinelsOf(want), sentinelsOf(got), "%v", want)
	}
	require.Equal(t, invalidErr, DecodeError(appendError(nil, invalidErr)))
	require.Equal(t, pre, DecodeError(appendError(nil, pre)))
	// A sentinel of a newer version keeps its text.
	got := DecodeError([]byte{errorText, 200, 2, 'o', 'h'})
	require.Equal(t, "oh", got.Error())
	require.Empty(t, sentinelsOf(got))
	for _, bad := range [][]byte{nil, {9}, {errorInvalid, 3, 'x'}, {errorPrecondition, 0, 200}, append(appendError(nil, pre), 0)} {
		require.ErrorIs(t, DecodeError(bad), wire.ErrMalformed)
	}
}

func TestEffectNames(t *testing.T) {
	var names []string
	for kind := EffectDeliver; kind <= EffectFlowWarning+1; kind++ {
		names = append(names, kind.String())
	}
	require.Equal(t, "[deliver withdraw gone forward free wake topology fire active retire recall members placed abort hold parcel "+
		"flow ended deleted flow warning unknown]", fmt.Sprint(names))
}
