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
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: commands, deliveries in answers and refusals mean the same after they went through a log. Method: round trips
// of drawn values; tables for what has few values.

// header reads the front of a command.
func header(t require.TestingT, cmd []byte, kind model.CommandKind, at model.Instant) wire.Reader {
	r := wire.NewReader(cmd)
	require.Equal(t, byte(kind), r.Byte())
	require.Equal(t, uint64(at), r.Uint64())
	return r
}

func TestCommandRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		at := model.Instant(rapid.Int64().Draw(t, "at"))
		queue := model.QueueID(rapid.Uint64().Draw(t, "queue"))
		who := model.ConsumerID(rapid.Uint64().Draw(t, "consumer"))
		tag, flag := rapid.Uint64().Draw(t, "tag"), rapid.Bool().Draw(t, "flag")

		a := Attach{
			queue, who, int32(rapid.IntRange(0, model.MaxPrefetch).Draw(t, "prefetch")),
			int32(rapid.IntRange(-model.MaxConsumerPriority, model.MaxConsumerPriority).Draw(t, "priority")), flag,
		}
		r := header(t, a.AppendTo(nil, at), model.CmdAttach, at)
		require.Equal(t, a, decodeAttach(&r))
		require.NoError(t, r.Done())

		d := Detach{queue, who, flag}
		r = header(t, d.AppendTo(nil, at), model.CmdDetach, at)
		require.Equal(t, d, decodeDetach(&r))
		require.NoError(t, r.Done())

		s := model.Settle{
			Queue: queue, Consumer: who, Tag: tag, Slot: model.SlotID(rapid.Int32Range(0, math.MaxInt32).Draw(t, "slot")),
			Kind: model.SettleKind(rapid.IntRange(0, int(model.SettleDone)).Draw(t, "settlement")),
		}
		switch s.Kind {
		case model.SettleAck:
		case model.SettleDone:
			s.Key = model.IDKey{High: rapid.Uint64().Draw(t, "high"), Low: rapid.Uint64().Draw(t, "low")}
		default:
			s.Pause = time.Duration(rapid.Int64Range(math.MinInt64, int64(model.MaxDelay)).Draw(t, "pause"))
			s.Note = rapid.String().Draw(t, "note")
		}
		r = header(t, s.AppendTo(nil, at), model.CmdSettle, at)
		require.Equal(t, s, model.DecodeSettle(&r))
		require.NoError(t, r.Done())

		u := AckUpTo{queue, who, tag}
		r = header(t, u.AppendTo(nil, at), model.CmdAckUpTo, at)
		require.Equal(t, u, decodeAckUpTo(&r))
		require.NoError(t, r.Done())

		var list []byte
		var acked []model.Settle
		before := uint64(0)
		for range rapid.IntRange(0, 50).Draw(t, "acks") {
			l := model.Settle{Tag: rapid.Uint64().Draw(t, "acked"), Slot: model.SlotID(rapid.Int32Range(0, math.MaxInt32).Draw(t, "slot"))}
			list = AppendAck(list, l.Tag, before, l.Slot)
			acked = append(acked, l)
			before = l.Tag
		}
		cmd := AppendAcks(nil, at, queue, who, list, len(list)+rapid.IntRange(0, 30).Draw(t, "room"))
		r = header(t, cmd, model.CmdAcks, at)
		l := decodeAcks(&r)
		require.NoError(t, r.Done())
		require.Equal(t, []any{queue, who}, []any{l.queue, l.consumer})
		for tag, slot := range l.All {
			require.Equal(t, acked[0], model.Settle{Tag: tag, Slot: slot})
			acked = acked[1:]
		}
		require.Empty(t, acked)
		r = header(t, append(cmd, 1), model.CmdAcks, at) // what is not filled is zero
		decodeAcks(&r)
		require.ErrorIs(t, r.Done(), wire.ErrMalformed)

		k := Take{queue, who}
		r = header(t, k.AppendTo(nil, at), model.CmdTake, at)
		require.Equal(t, k, decodeTake(&r))
		require.NoError(t, r.Done())

		back := make([]Recall, rapid.IntRange(0, 3).Draw(t, "recalls"))
		for i := range back {
			back[i] = Recall{queue, who + model.ConsumerID(i), tag, a.Prefetch}
		}
		r = header(t, AppendRecalls(nil, at, back), model.CmdRecall, at)
		require.Equal(t, back, decodeRecalls(&r))
		require.NoError(t, r.Done())

		n := model.Change{
			Queue: queue, What: model.ChangeKind(rapid.IntRange(1, int(model.ChangeReplay)).Draw(t, "what")),
			Priority: rapid.Byte().Draw(t, "priority"), Ref: logapi.Ref(rapid.Uint64().Draw(t, "ref")),
			Position: model.Position{
				Seq: rapid.Uint64().Draw(t, "seq"), At: model.Instant(rapid.Int64().Draw(t, "until")), Slot: s.Slot,
				State: model.State(rapid.IntRange(0, int(model.StateDying)).Draw(t, "state")), Level: rapid.Byte().Draw(t, "level"),
			},
		}
		if n.What == model.ChangeCancel {
			n.Abort = n.Priority%2 == 1
			n.Priority = 0
		}
		if n.What == model.ChangeReplayed {
			n.To = model.QueueID(n.Ref)
			n.Ref = 0
		}
		r = header(t, n.AppendTo(nil, at), model.CmdChange, at)
		require.Equal(t, n, model.DecodeChange(&r))
		require.NoError(t, r.Done())

		limits := topology.Limits{
			Queues:    rapid.IntRange(0, model.MaxQueues).Draw(t, "queues"),
			Exchanges: rapid.IntRange(0, route.MaxExchanges).Draw(t, "exchanges"),
			Bindings:  rapid.IntRange(0, route.MaxBindings).Draw(t, "bindings"), Schedules: rapid.IntRange(0, model.MaxSchedules).Draw(t,
				"schedules"),
		}
		r = header(t, AppendDeclare(nil, at, 77, limits, nil), model.CmdDeclare, at)
		require.Equal(t, limits.WithDefaults(), decodeLimits(&r))
		require.EqualValues(t, 77, r.Uint64())
		require.Empty(t, model.DecodeDeclarations(&r))
		require.NoError(t, r.Done())

		r = header(t, AppendForwarded(nil, at, queue, tag), model.CmdForwarded, at)
		require.Equal(t, []uint64{uint64(queue), tag}, []uint64{r.Uvarint(), r.Uvarint()})
		require.NoError(t, r.Done())

		r = header(t, AppendPurge(nil, at, queue), model.CmdPurge, at)
		require.Equal(t, uint64(queue), r.Uvarint())
		require.NoError(t, r.Done())

		r = header(t, AppendOpen(nil, at, flag), model.CmdOpen, at)
		require.Equal(t, flag, r.Bool())
		require.NoError(t, r.Done())

		due := model.Instant(rapid.Int64Range(1, math.MaxInt64-10).Draw(t, "due"))
		f := model.ScheduleRun{Schedule: model.ScheduleID(queue), Due: due, Outcome: model.OutcomeHere, RunAt: due + 3, Next: due + 4,
			Skipped: tag}
		if flag {
			f.Outcome = model.OutcomeNone
			f.RunAt = 0
		}
		r = header(t, f.AppendTo(nil, at), model.CmdScheduleRun, at)
		require.Equal(t, f, model.DecodeScheduleRun(&r))
		require.NoError(t, r.Done())

		r = header(t, AppendBlockedEnqueue(nil, at, tag, flag), model.CmdBlockedEnqueue, at)
		require.Equal(t, tag, r.Uvarint())
		require.Equal(t, flag, r.Bool())
		require.NoError(t, r.Done())

		refused := []Refusal{{queue, refusedReasonOf(flag), uint32(tag), tag, ""}, {queue + 1, RefusedGroupFull, 0, 0, "group"}}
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

		r = header(t, AppendTick(nil, at), model.CmdTick, at)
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
	numbers := []model.CommandKind{
		1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33,
		34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 49, 50, 51, 56, 57,
	}
	require.Equal(t, numbers, []model.CommandKind{
		model.CmdEnqueue, model.CmdAttach, model.CmdDetach, model.CmdSettle, model.CmdAckUpTo, model.CmdTake, model.CmdTick, model.CmdOpen,
		model.CmdDeclare, model.CmdRemove, model.CmdMove,
		model.CmdForwarded, model.CmdPurge, model.CmdChange, model.CmdUpdate, model.CmdQueueUpdate, model.CmdTransaction,
		model.CmdScheduleRun, model.CmdPause, model.CmdBlockedEnqueue, model.CmdRetire,
		model.CmdAcks, model.CmdRecall, model.CmdLead, model.CmdMember, model.CmdDropSession, model.CmdPrepare, model.CmdPlace,
		model.CmdTransfer, model.CmdForget, model.CmdPace, model.CmdReconcile,
		model.CmdRules, model.CmdSeal, model.CmdRemoveSealed, model.CmdUnseal, model.CmdFlowAdd, model.CmdFlow, model.CmdEventBatch,
		model.CmdProgress, model.CmdCancel, model.CmdLookahead, model.CmdRecord, model.CmdSignal, model.CmdDurableQueue,
		model.CmdFlowRecovery, model.CmdLocalEvents, model.CmdAttachLeased, model.CmdClaim, model.CmdLeave, model.CmdRevive,
		model.CmdControlGroup,
	})
	require.Equal(t, []model.SettleKind{0, 1, 2, 3, 4, 5}, []model.SettleKind{
		model.SettleAck, model.SettleNack, model.SettleReject, model.SettleRelease, model.SettleExtend, model.SettleDone,
	})
	require.Equal(t, []uint64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 1 << 32}, []uint64{
		AnswerOK, AnswerGone, AnswerStale, AnswerEmpty, AnswerError, AnswerTooMany, AnswerAbsent, AnswerNotWaiting, AnswerTargetGone,
		AnswerHeld, AnswerFull, AnswerLater, AnswerConflict, AnswerNumber,
	})
	require.Equal(t, []model.DeathReason{1, 2, 3, 4},
		[]model.DeathReason{model.DeadRejected, model.DeadLimit, model.DeadExpired, model.DeadLength})
	require.Equal(t, []model.ChangeKind{1, 2, 3, 4, 5, 6}, []model.ChangeKind{
		model.ChangeCancel, model.ChangePromote, model.ChangePriority, model.ChangeReplayed, model.ChangeEdit, model.ChangeReplay,
	})
	require.Equal(t, []model.State{1, 2, 3, 4}, []model.State{model.StateReady, model.StateDelayed, model.StateUnacked, model.StateDying})
	// One command whose bytes are known: a change here is a change of the format.
	require.Equal(t,
		[]byte{4, 8, 7, 6, 5, 4, 3, 2, 1, 2, 0x81, 0x80, 0x80, 0x80, 0x10, 3, 5, 1, 1, 2, 'n', 'o'},
		model.Settle{Queue: 2, Consumer: 1<<32 | 1, Tag: 3, Slot: 5, Kind: model.SettleNack, Pause: -1, Note: "no", Key: model.IDKey{},
			Result: ""}.AppendTo(nil, 0x0102030405060708))
}

func TestTakenDeliveryRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u64 := rapid.Uint64()
		want := Effect{
			Kind: EffectDeliver, Queue: model.QueueID(u64.Draw(t, "queue")), Consumer: model.ConsumerID(u64.Draw(t, "consumer")),
			Tag: u64.Draw(t, "tag"), Slot: model.SlotID(rapid.Int32().Draw(t, "slot")), Seq: u64.Draw(t, "seq"),
			Ref:  logapi.Ref(u64.Draw(t, "ref")),
			Size: rapid.Uint32().Draw(t, "size"), Deliveries: rapid.Uint32().Draw(t, "deliveries"),
			Failures: rapid.Uint32().Draw(t, "failures"), At: model.Instant(rapid.Int64().Draw(t, "at")),
			Arrived: model.Instant(rapid.Int64().Draw(t, "arrived")),
		}
		b := want.appendTo(nil)
		got, err := DecodeDelivery(b)
		require.NoError(t, err)
		require.Equal(t, want, got)
		_, err = DecodeDelivery(b[:len(b)-1])
		require.Error(t, err)
		_, err = DecodeDelivery(append(b, 0))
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
	for kind := EffectDeliver; kind <= EffectRest+1; kind++ {
		names = append(names, kind.String())
	}
	require.Equal(t, "[deliver withdraw gone forward free wake topology fire active retire recall members placed abort hold event batch "+
		"flow ended deleted flow warning flow synced overdue dropped rest unknown]", fmt.Sprint(names))
}

func TestEffectsForConsumers(t *testing.T) {
	var kinds []string
	for kind := EffectDeliver; kind <= EffectOverdue; kind++ {
		if kind.ForConsumer() {
			kinds = append(kinds, kind.String())
		}
	}
	require.Equal(t, []string{"deliver", "withdraw", "gone", "active", "recall", "abort", "hold", "overdue"}, kinds)
}

func TestMalformedAckListsDoNotDecode(t *testing.T) {
	for name, list := range map[string][]byte{
		"no length":         {0},
		"a length too long": {3, 0, 2, 0},
		"an ack cut short":  {1, 0, 2},
		"a slot too high":   {6, 0, 2, 0x80, 0x80, 0x80, 0x80, 0x08},
	} {
		r := wire.NewReader(append([]byte{2, 1}, list...)) // the queue and the consumer come first
		decodeAcks(&r)
		require.ErrorIs(t, r.Done(), wire.ErrMalformed, name)
	}
}
