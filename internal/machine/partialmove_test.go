package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: each target of a dead letter gets it once, when it has room. Method: a source whose messages die at once, a target with room and
// one without. The machine goes through a snapshot after each move.

const roomyTarget, fullTarget model.QueueID = 3, 4

func withFullTarget(t *testing.T, rules Rules) *single {
	s := newSingle(t, model.Settings{TTL: model.NoWait, DeadLetter: model.DeadLetter{Exchange: "x"}})
	s.apply(rules.AppendTo(nil, 0))
	s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: "a"}}))
	s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: "b", MaxMessages: 1}}))
	s.enqueue(0)
	s.enqueue(0)
	require.Equal(t, AnswerOK, s.moveTo(1, fullTarget))
	return s
}

// throughSnapshot replaces the machine by one that was decoded from it.
func (s *single) throughSnapshot() {
	s.m.Check()
	var err error
	s.m, err = DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(s.t, err)
	s.q = s.m.Queues[s.q.Def.ID]
}

func (s *single) moveTo(seq uint64, targets ...model.QueueID) uint64 {
	return s.applyMove(model.AppendMove(nil, s.now, s.q.Def.ID, seq), targets)
}

func (s *single) moveBehind(previous, seq uint64, targets ...model.QueueID) uint64 {
	id := s.q.Def.ID
	return s.applyMove(model.AppendNextMove(nil, s.now, model.DeadLetterTransfer(id, seq), model.DeadLetterTransfer(id, previous)), targets)
}

func (s *single) applyMove(start []byte, targets []model.QueueID) uint64 {
	cmd := model.AppendMessage(model.AppendTargets(start, targets), &model.Message{}, model.MessageID{}, []model.Death{{Queue: "q"}})
	require.NoError(s.t, new(model.Envelope).Find(cmd))
	res := s.apply(cmd)
	s.throughSnapshot()
	return res.Answer.Code
}

func (s *single) sizes() []int {
	return []int{s.q.Size(), s.m.Queues[roomyTarget].Size(), s.m.Queues[fullTarget].Size()}
}

func TestMoveServesTheTargetsWithRoom(t *testing.T) {
	s := withFullTarget(t, RulesTaggedState)
	for range 2 {
		require.Equal(t, AnswerFull, s.moveTo(2, roomyTarget, fullTarget))
		require.Equal(t, []int{1, 1, 1}, s.sizes())
	}
	s.apply(RulesFirst.AppendTo(nil, 0))
	require.Equal(t, RulesTaggedState, s.m.Rules(), "earlier rules would repeat the copy")
	s.apply(AppendPurge(nil, s.now, fullTarget))
	require.Equal(t, AnswerOK, s.moveTo(2, roomyTarget, fullTarget))
	require.Equal(t, []int{0, 1, 1}, s.sizes())
	require.False(t, s.q.hasCopies())
}

func TestMoveWithMoreTargetsKeepsTheMessage(t *testing.T) {
	s := withFullTarget(t, RulesTaggedState)
	require.Equal(t, AnswerFull, s.moveTo(2, roomyTarget, MoreTargets))
	require.Equal(t, []int{1, 1, 1}, s.sizes())
	s.apply(model.Change{Queue: s.q.Def.ID, Position: s.q.DyingPosition(2), What: model.ChangeCancel}.AppendTo(nil, s.now))
	s.throughSnapshot()
	require.Equal(t, []int{0, 1, 1}, s.sizes())
}

func TestNextMoveOvertakesNone(t *testing.T) {
	s := withFullTarget(t, RulesSafeDefaults)
	s.enqueue(0)
	require.Equal(t, AnswerFull, s.moveBehind(1, 2, fullTarget))
	s.apply(AppendPurge(nil, s.now, fullTarget))
	require.Equal(t, AnswerFull, s.moveBehind(2, 3, fullTarget), "it would fit")
	require.Equal(t, []int{2, 0, 0}, s.sizes())

	require.Equal(t, AnswerFull, s.moveBehind(1, 2, roomyTarget, MoreTargets))
	require.Equal(t, AnswerFull, s.moveBehind(2, 3, fullTarget), "the copy is in another queue")
	require.Equal(t, AnswerOK, s.moveBehind(2, 3, roomyTarget))
	require.Equal(t, AnswerStale, s.moveBehind(2, 3, roomyTarget))
	require.Equal(t, AnswerOK, s.moveBehind(1, 2, fullTarget))
	require.Equal(t, []int{0, 2, 1}, s.sizes())
}

func TestEarlierRulesMoveToAllOrNone(t *testing.T) {
	s := withFullTarget(t, RulesTenants)
	for _, other := range []model.QueueID{fullTarget, MoreTargets} {
		require.Equal(t, AnswerFull, s.moveTo(2, roomyTarget, other))
		require.Equal(t, []int{1, 0, 1}, s.sizes())
	}
}
