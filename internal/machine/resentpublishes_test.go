package machine

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a queue stores a stamped publish once, in whatever order its copies come and wherever a snapshot is taken. Method: commands with
// random stamps, compared with a plain set.

// stampedQueues is a machine with two queues, of which the second refuses more than three messages.
type stampedQueues struct {
	m   *Machine
	ids []model.QueueID
	now model.Instant
	ref logapi.Ref
}

func newStampedQueues() *stampedQueues {
	s := &stampedQueues{m: NewMachine(RoleAll, topology.New(topology.Limits{})), now: 1}
	ds := []model.Declaration{model.Settings{Name: "open"}, model.Settings{Name: "small", MaxMessages: 3, Overflow: model.RejectPublish}}
	s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, ds))
	for _, name := range []string{"open", "small"} {
		def, _ := s.m.Topology.Queue(name)
		s.ids = append(s.ids, def.ID)
	}
	return s
}

func (s *stampedQueues) apply(cmd []byte) Applied {
	s.ref++
	res, _ := s.m.Apply(s.ref, cmd, nil)
	return res
}

func (s *stampedQueues) publish(stamp model.Stamp, atomic bool, targets ...model.QueueID) Applied {
	message := model.AppendMessage(model.AppendTargets(nil, targets), &model.Message{Body: []byte("body")}, model.MessageID{Stamp: &stamp},
		nil)
	if atomic {
		return s.apply(model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, s.now), nil, nil, [][]byte{message}))
	}
	return s.apply(append(model.AppendHeader(nil, model.CmdEnqueue, s.now), message...))
}

func TestStampsAreStoredOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newStampedQueues()
		stored, floors, small := map[[3]uint64]bool{}, map[[2]uint64]uint64{}, 0
		for range rapid.IntRange(1, 100).Draw(t, "publishes") {
			queue := rapid.IntRange(0, 1).Draw(t, "queue")
			stamp := model.Stamp{Sender: rapid.Uint64Range(1, 2).Draw(t, "sender"), Seq: rapid.Uint64Range(0, 30).Draw(t, "seq")}
			stamp.Floor = stamp.Seq - min(stamp.Seq, rapid.Uint64Range(0, 40).Draw(t, "span"))
			window := [2]uint64{stamp.Sender, uint64(queue)}
			key := [3]uint64{stamp.Sender, uint64(queue), stamp.Seq}
			res := s.publish(stamp, rapid.Bool().Draw(t, "atomic"), s.ids[queue])
			switch {
			case stored[key] || stamp.Seq < floors[window]:
				require.Equal(t, Applied{}, res, "a copy is confirmed, also by a full queue, and not stored")
			case queue == 1 && small == 3:
				require.Equal(t, AnswerFull, res.Answer.Code)
			default:
				require.Equal(t, Applied{Kept: 1}, res)
				stored[key] = true
				floors[window] = max(floors[window], stamp.Floor)
				small = small + queue
			}
			switch rapid.IntRange(0, 9).Draw(t, "then") {
			case 0:
				snapshot := s.m.AppendTo(nil)
				restored, err := DecodeMachine(snapshot, func(logapi.Ref) {})
				require.NoError(t, err)
				require.Equal(t, snapshot, restored.AppendTo(nil))
				require.Equal(t, *private[int](&s.m.senders, "weight"), *private[int](&restored.senders, "weight"))
				s.m = restored
			case 1:
				s.apply(AppendPurge(nil, s.now, s.ids[1]))
				small = 0
			}
		}
	})
}

func TestAResentFanOutFillsOnlyTheQueuesThatLackIt(t *testing.T) {
	s, stamp := newStampedQueues(), model.Stamp{Sender: 1, Seq: 1, Floor: 1}
	require.Equal(t, 1, s.publish(stamp, false, s.ids[0]).Kept)
	require.Equal(t, 1, s.publish(stamp, false, s.ids...).Kept)
	require.Equal(t, 0, s.publish(stamp, false, s.ids...).Kept)
}

func TestSendersAreForgotten(t *testing.T) {
	s := newStampedQueues()
	publish := func(sender uint64) int { return s.publish(model.Stamp{Sender: sender}, false, s.ids[0]).Kept }
	require.Equal(t, 1, publish(1))
	s.now += model.Instant(model.SenderMemory) - 1
	require.Equal(t, []int{1, 0}, []int{publish(2), publish(1)})
	s.now++
	require.Equal(t, []int{1, 1}, []int{publish(3), publish(1)})
}

// A stamped message raises the layout of the snapshot, whatever the rules are.
func TestAStampRaisesTheLayoutOfSnapshots(t *testing.T) {
	s := newStampedQueues()
	require.Equal(t, plainLayout, s.m.layout())
	s.publish(model.Stamp{}, false, s.ids[0])
	require.EqualValues(t, sendersLayout, s.m.layout())
}

func TestAQueueForUniqueMessagesRecordsOnlyTheRowsThatItTakes(t *testing.T) {
	for rules, wantResent := range map[Rules]int{RulesBaseline: 0, RulesSafeDefaults: 1} {
		s := newStampedQueues()
		s.m.SetRules(rules)
		unique := model.Settings{Name: "unique", Dedup: model.Dedup{UntilDone: true, MaxIDs: 10}}
		s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{unique}))
		def, _ := s.m.Topology.Queue("unique")
		publish := func(number uint16) int { return s.publish(model.RowStamp(1, number), false, def.ID).Kept } // all with one id
		require.Equal(t, []int{1, 0}, []int{publish(1), publish(2)})
		s.apply(AppendPurge(nil, s.now, def.ID))
		require.Equal(t, []int{0, wantResent, 0}, []int{publish(1), publish(2), publish(2)}, "rules %d", rules)
	}
}
