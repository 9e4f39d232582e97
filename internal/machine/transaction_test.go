package machine

// Goal: what is read as a transaction is one, and it evicts as if it came at once. Method: decoders on cut commands; scripts.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A transaction that acks in the queue that it publishes to brings that to the present only when its messages are there. What joins the
// end of its level then is behind them, and not new: from a lower level it is evicted as what was there before, and in one level only
// what the transaction brought is.
func TestTransactionEvictsWhatJoinsTheTail(t *testing.T) {
	for _, row := range []struct {
		priority       uint8
		stay, evicted  int
		levelOfTheRest uint8
	}{{priority: 1, stay: 1, evicted: 2, levelOfTheRest: 1}, {priority: 0, stay: 2, evicted: 1}} {
		s := newScript(t, false)
		s.run(`queue q retry=1s tail priorities=2 max=1 overflow=drop
attach c1 q prefetch=3
enqueue m1 q
enqueue m2 q
enqueue held q
attach c1 q prefetch=0
nack c1 1
nack c1 2
at +1s
----
`)
		c := s.consumers["c1"]
		q := s.m.Queues[c.queue]
		ack := model.Settle{Queue: c.queue, Consumer: c.id, Tag: 3, Slot: s.slots[plainTag{c.queue, c.id, 3}]}
		m := model.Message{Body: []byte("new"), Priority: row.priority}
		part := model.AppendMessage(model.AppendTargets(nil, []model.QueueID{c.queue}), &m, model.MessageID{Instance: 1, Number: 2}, nil)
		res := s.apply(model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, s.now), &ack, nil, [][]byte{part}))
		require.Equal(t, Applied{Answer: logapi.Answer{Code: AnswerOK}, Kept: 1}, res)
		require.Equal(t, row.stay, q.Size(), "%+v", row)
		require.Equal(t, row.levelOfTheRest, q.ready.Any().Level)
		require.EqualValues(t, row.evicted, q.Count.Evicted)
	}
}

func TestTransactionDecodes(t *testing.T) {
	message := func(body string, targets ...model.QueueID) []byte {
		return model.AppendMessage(model.AppendTargets(nil, targets), &model.Message{Body: []byte(body), Priority: 3},
			model.MessageID{Instance: 1, Number: 2}, nil)
	}
	parts := [][]byte{message("one", 2), message("", 2, 3), message("three", 300)}
	ack := &model.Settle{Queue: 2, Consumer: 1 << 40, Tag: 7, Slot: 3}
	again := []model.Republished{{Part: 3, Queue: 300}, {Part: 255, Queue: 1}}
	cmd := model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, 5), ack, again, parts)
	decode := func(cmd []byte) (model.Transaction, error) {
		r := wire.NewReader(cmd[model.CommandHeader:])
		x := model.DecodeTransaction(&r)
		return x, r.Done()
	}
	x, err := decode(cmd)
	require.NoError(t, err)
	require.Equal(t, *ack, x.Ack)
	require.Equal(t, again, x.Republished)
	require.Len(t, x.Parts, 3)
	for i, want := range []string{"one", "", "three"} {
		b, err := model.PartOf(cmd, uint8(i+1))
		require.NoError(t, err)
		require.Equal(t, parts[i], b)
		require.EqualValues(t, len(b), x.Parts[i].Size)
		var env model.Envelope
		require.NoError(t, env.FindIn(b))
		require.Equal(t, want, string(env.Body))
	}
	for _, n := range []uint8{0, 4, 255} {
		_, err := model.PartOf(cmd, n)
		require.Error(t, err)
	}
	_, err = model.PartOf(AppendTick(nil, 5), 1)
	require.Error(t, err)
	for n := model.CommandHeader; n < len(cmd); n++ {
		_, err := decode(cmd[:n])
		require.Error(t, err, "%d bytes", n)
	}
	_, err = decode(append(cmd, 0))
	require.Error(t, err, "a byte too many")
	_, err = decode(model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, 5), nil, nil, [][]byte{message("to nobody")}))
	require.Error(t, err)
	many := make([][]byte, 256)
	for i := range many {
		many[i] = message("x", 2)
	}
	_, err = decode(model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, 5), nil, nil, many))
	require.Error(t, err)
	_, err = decode(model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, 5), nil, nil, many[:255]))
	require.NoError(t, err)
}
