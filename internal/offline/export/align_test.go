package export

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// A message dies in one group and goes to another, to which a handler publishes too. Wherever the two logs are cut, the message is in one
// place afterwards, and the publish is there.
func TestAlignEveryCut(t *testing.T) {
	const at, source, target, consumer = machine.Instant(1), machine.QueueID(2), machine.QueueID(3), machine.ConsumerID(1<<32 | 1)
	message := func(dst []byte) []byte {
		return machine.AppendMessage(dst, &machine.Message{}, machine.MessageID{}, nil)
	}
	publish := func(to machine.QueueID) []byte {
		return message(machine.AppendTargets(machine.AppendHeader(nil, machine.CmdEnqueue, at), []machine.QueueID{to}))
	}
	receipt := machine.Receipt{Source: machine.OwnLog(source), Debt: machine.DeadDebt(source, 1), Queue: target, Seen: 4}
	logs := map[machine.QueueID][][]byte{
		source: {
			machine.AppendLead(nil, at, machine.Clock{}, time.Minute), publish(source),
			machine.Attach{Queue: source, Consumer: consumer, Prefetch: 1}.AppendTo(nil, at),
			machine.Settle{Queue: source, Consumer: consumer, Tag: 1, Verdict: machine.VerdictReject}.AppendTo(nil, at),
			machine.AppendForwarded(nil, at, source, 1),
		},
		target: {message(machine.AppendTransfer(nil, at, receipt)), publish(target)},
	}
	cut := func(id machine.QueueID, n int) Group {
		m := machine.NewQueueMachine(machine.QueueDef{ID: id, Settings: machine.Settings{Name: "q"}.WithDefaults()}, 1)
		g := Group{Number: machine.OwnLog(id), Machine: m, Index: uint64(n), Reach: len(logs[id]) - n}
		for i, cmd := range logs[id] {
			if i < n {
				m.Apply(engine.Ref(i+1), cmd, nil)
			} else {
				g.Later = append(g.Later, engine.Entry{Index: uint64(i + 1), Ref: engine.Ref(i + 1), Cmd: cmd})
			}
		}
		return g
	}
	for i := 2; i <= len(logs[source]); i++ {
		for j := range len(logs[target]) + 1 {
			groups := []Group{cut(source, i), cut(target, j)}
			align(groups)
			copies := groups[0].Machine.Order[0].Size() + groups[1].Machine.Order[0].Size()
			if len(groups[1].Machine.Receipts(machine.Receipt{}, 1)) == 1 && groups[0].Machine.Owes(receipt.Debt) {
				copies-- // completeTransits ends it
			}
			require.Equal(t, 2, copies, "cut at %d and %d", i, j)
		}
	}
}
