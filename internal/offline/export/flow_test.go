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

// A step is released into another group, adds a step and is acked. Wherever the two logs are cut, the step is in one place afterwards, and
// its ack does not come without the step that it has added.
func TestAlignEveryCutOfAFlow(t *testing.T) {
	const at, home, queue, consumer = model.Instant(1), model.ParkingID, model.QueueID(2), model.ConsumerID(1<<32 | 1)
	logs := map[model.QueueID][][]byte{}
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
	parts := [][]byte{
		model.AppendMessage(model.AppendTargets(nil, []model.QueueID{queue}), &model.Message{ID: "f/x"}, model.MessageID{}, nil),
	}
	add := func(parent, name string) []byte {
		a := model.FlowAddition{Flow: "f", Parent: parent, Close: parent == "", Steps: []model.NewStep{{Name: name}}}
		a.Retention = time.Hour
		return a.AppendTo(nil, at, nil, parts)
	}
	lead := machine.AppendLead(nil, at, machine.Clock{}, time.Minute)
	logs[home] = [][]byte{lead, add("", "parent")}
	batch, _ := cut(home, 2).Machine.Order[0].EventBatch(queue)
	logs[home] = append(logs[home], batch.AppendDelivered(nil, at), add("parent", "child"))
	logs[queue] = [][]byte{
		lead, machine.Attach{Queue: queue, Consumer: consumer, Prefetch: 1}.AppendTo(nil, at),
		batch.AppendTo(nil, at, model.Receipt{Source: topology.OwnLog(home), Transfer: batch.TransferID(), Queue: queue, Seen: 2}, parts),
		model.Settle{Queue: queue, Consumer: consumer, Tag: 1}.AppendTo(nil, at),
	}
	for i := 1; i <= len(logs[home]); i++ {
		for j := 1; j <= len(logs[queue]); j++ {
			groups := []Group{cut(home, i), cut(queue, j)}
			align(groups)
			flows, count := groups[0].Machine, groups[1].Machine.Order[0].Count
			require.True(t, count.Enqueued == 1 || flows.TransferPending(batch.TransferID()), "cut at %d and %d: the step is lost", i, j)
			f, _ := flows.Order[0].Flow("f", at)
			require.True(t, count.Acked == 0 || f.Counts[model.StepWaiting] == 1, "cut at %d and %d: the added step is lost", i, j)
		}
	}
}
