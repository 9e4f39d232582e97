package machine

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the versions of Reconcile are bounded, and survive a snapshot.
func TestVersionKeys(t *testing.T) {
	m := NewMachine(RoleAll, topology.New(topology.Limits{}))
	call := func(v model.Version) logapi.Answer {
		res, _ := m.Apply(1, Reconcile{Version: v}.AppendTo(nil, 1, 0, topology.Limits{}, nil), nil)
		return res.Answer
	}
	for i := range topology.MaxVersionKeys {
		require.Equal(t, AnswerOK, call(model.Version{Key: fmt.Sprint(i), Number: 5}).Code)
	}
	require.ErrorIs(t, DecodeError(call(model.Version{Key: "one more", Number: 5}).Data), engine.ErrTooMany)
	require.Equal(t, AnswerOK, call(model.Version{Key: "7", Number: 6}).Code, "a known key needs no room")

	var err error
	m, err = DecodeMachine(m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(t, err)
	older, err := model.DecodeReconciled(call(model.Version{Key: "7", Number: 5}).Data)
	require.NoError(t, err)
	require.EqualValues(t, 6, older.Newer)
}

// Goal: replacing the only binding of an AutoDelete exchange keeps the bindings to that exchange, and earlier logs replay as they ran.
func TestPruningKeepsAnExchangeThatTheCallUses(t *testing.T) {
	auto := route.Exchange{Name: "auto", AutoDelete: true}
	inbound := route.Binding{Exchange: "in", Destination: "auto"}
	replacement := route.Binding{Exchange: "auto", Queue: "q", Key: "new"}
	before := []model.Declaration{
		auto, route.Exchange{Name: "in"}, model.Settings{Name: "q"}, inbound, route.Binding{Exchange: "auto", Queue: "q", Key: "old"},
	}
	for name, c := range map[string]struct {
		rules Rules
		ds    []model.Declaration
		kept  bool
	}{
		"declared":      {RulesTaggedState, []model.Declaration{auto}, true},
		"bound again":   {RulesTaggedState, []model.Declaration{replacement}, true},
		"unused":        {RulesTaggedState, nil, false},
		"earlier rules": {RulesTenants, []model.Declaration{auto, replacement}, false},
	} {
		m := NewMachine(RoleAll, topology.New(topology.Limits{}))
		res, _ := m.Apply(1, Reconcile{}.AppendTo(nil, 1, 0, topology.Limits{}, before), nil)
		require.Equal(t, AnswerOK, res.Answer.Code, name)

		cmd := Reconcile{Pruning: model.Pruning{On: true, Prefix: "q"}}.AppendTo(nil, 1, 0, topology.Limits{}, c.ds)
		m.Prepare(NewDraft(RoleAll, cmd), func() {}) // A draft from before a change of the rules must not count.
		m.SetRules(c.rules)
		res, _ = m.Apply(2, cmd, nil)
		require.Equal(t, AnswerOK, res.Answer.Code, name)
		require.Equal(t, c.kept, m.Topology.HasBinding(inbound), name)
	}
}
