package export

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// A step is released into another group, adds a step and is acked. Wherever the two logs are cut, the step is in one place afterwards, and
// its ack does not come without the step that it has added.
func TestAlignEveryCutOfAFlow(t *testing.T) {
	const at, home, queue, consumer = machine.Instant(1), machine.ParkingID, machine.QueueID(2), machine.ConsumerID(1<<32 | 1)
	logs := map[machine.QueueID][][]byte{}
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
	parts := [][]byte{
		machine.AppendMessage(machine.AppendTargets(nil, []machine.QueueID{queue}), &machine.Message{ID: "f/x"}, machine.MessageID{}, nil),
	}
	add := func(parent, name string) []byte {
		a := machine.FlowAddition{Flow: "f", Parent: parent, Close: parent == "", Steps: []machine.NewStep{{Name: name}}}
		a.Retention = time.Hour
		return a.AppendTo(nil, at, nil, parts)
	}
	lead := machine.AppendLead(nil, at, machine.Clock{}, time.Minute)
	logs[home] = [][]byte{lead, add("", "parent")}
	parcel, _ := cut(home, 2).Machine.Order[0].Parcel(queue)
	logs[home] = append(logs[home], parcel.AppendPaid(nil, at), add("parent", "child"))
	logs[queue] = [][]byte{
		lead, machine.Attach{Queue: queue, Consumer: consumer, Prefetch: 1}.AppendTo(nil, at),
		parcel.AppendTo(nil, at, machine.Receipt{Source: machine.OwnLog(home), Debt: parcel.Debt(), Queue: queue, Seen: 2}, parts),
		machine.Settle{Queue: queue, Consumer: consumer, Tag: 1}.AppendTo(nil, at),
	}
	for i := 1; i <= len(logs[home]); i++ {
		for j := 1; j <= len(logs[queue]); j++ {
			groups := []Group{cut(home, i), cut(queue, j)}
			align(groups)
			flows, count := groups[0].Machine, groups[1].Machine.Order[0].Count
			require.True(t, count.Enqueued == 1 || flows.Owes(parcel.Debt()), "cut at %d and %d: the step is lost", i, j)
			f, _ := flows.Order[0].Flow("f", at)
			require.True(t, count.Acked == 0 || f.Counts[machine.StepWaiting] == 1, "cut at %d and %d: the added step is lost", i, j)
		}
	}
}
