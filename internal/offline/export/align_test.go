package export

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// A message is dead-lettered from one group to another, to which a handler publishes too. Wherever the two logs are cut, the dead letter is
// in one place afterwards, and the published message is there.
func TestAlignEveryCut(t *testing.T) {
	const at, source, target, consumer = model.Instant(1), model.QueueID(2), model.QueueID(3), model.ConsumerID(1<<32 | 1)
	message := func(dst []byte) []byte {
		return model.AppendMessage(dst, &model.Message{}, model.MessageID{}, nil)
	}
	publish := func(to model.QueueID) []byte {
		return message(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, at), []model.QueueID{to}))
	}
	receipt := model.Receipt{Source: topology.OwnLog(source), Transfer: model.DeadLetterTransfer(source, 1), Queue: target, Seen: 4}
	logs := map[model.QueueID][][]byte{
		source: {
			machine.AppendLead(nil, at, machine.Clock{}, time.Minute), publish(source),
			machine.Attach{Queue: source, Consumer: consumer, Prefetch: 1}.AppendTo(nil, at),
			model.Settle{Queue: source, Consumer: consumer, Tag: 1, Kind: model.SettleReject}.AppendTo(nil, at),
			machine.AppendForwarded(nil, at, source, 1),
		},
		target: {message(machine.AppendTransfer(nil, at, receipt)), publish(target)},
	}
	cut := func(id model.QueueID, n int) Group {
		m := machine.NewQueueMachine(model.QueueDef{ID: id, Settings: model.Settings{Name: "q"}.WithDefaults()}, 1)
		g := Group{Number: topology.OwnLog(id), Machine: m, Index: uint64(n), Reach: len(logs[id]) - n}
		for i, cmd := range logs[id] {
			if i < n {
				m.Apply(logapi.Ref(i+1), cmd, nil)
			} else {
				g.Later = append(g.Later, logapi.Entry{Index: uint64(i + 1), Ref: logapi.Ref(i + 1), Cmd: cmd})
			}
		}
		return g
	}
	for i := 2; i <= len(logs[source]); i++ {
		for j := range len(logs[target]) + 1 {
			groups := []Group{cut(source, i), cut(target, j)}
			align(groups)
			copies := groups[0].Machine.Order[0].Size() + groups[1].Machine.Order[0].Size()
			if len(groups[1].Machine.Receipts(model.Receipt{}, 1)) == 1 && groups[0].Machine.TransferPending(receipt.Transfer) {
				copies-- // completeTransfers ends it
			}
			require.Equal(t, 2, copies, "cut at %d and %d", i, j)
		}
	}
}
