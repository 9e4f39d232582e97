package machine

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: a draft changes no result. Method: two machines get the same commands, some of them in the pauses of the one that prepares. Those
// edit the same exchange, and then succeed or fail.
func TestDraftChangesNoResult(t *testing.T) {
	declare := func(ds ...model.Declaration) []byte { return AppendDeclare(nil, 1, 0, topology.Limits{}, ds) }
	for _, between := range []string{"q", "missing"} {
		fresh := func() *Machine { return NewMachine(RoleAll, topology.New(topology.Limits{})) }
		m, plain := fresh(), fresh()
		apply := func(cmd []byte) {
			got, _ := m.Apply(1, cmd, nil)
			want, _ := plain.Apply(1, cmd, nil)
			require.Equal(t, want, got)
			require.Equal(t, plain.AppendTo(nil), m.AppendTo(nil))
			m.Topology.Table.Check()
		}
		n := 0
		binding := func(queue string) model.Declaration {
			n++
			return route.Binding{Exchange: "x", Queue: queue, Key: fmt.Sprint("a.", n)}
		}
		apply(declare(route.Exchange{Name: "x", Kind: route.Topic}, model.Settings{Name: "q"}, binding("q")))
		ds := []model.Declaration{model.Settings{Name: "r"}}
		for range 2 * draftStep {
			ds = append(ds, binding("r"))
		}
		for _, cmd := range [][]byte{declare(ds...), AppendRemove(nil, 1, 0, 0, ds[:1])} {
			pauses := 0
			holds := m.Prepare(NewDraft(RoleAll, cmd), func() { pauses++; apply(declare(binding("q"), binding(between))) })
			require.GreaterOrEqual(t, pauses, 2)
			require.Equal(t, between == "missing", holds)
			apply(declare(model.Settings{Name: "q"})) // another command does not take the draft
			before := m.Undrafted()
			apply(cmd)
			require.Equal(t, holds, m.Undrafted() == before)
		}
	}
}

// Goal: a few declarations that are much work are long too, and have pauses in proportion. The command then does none of it.
func TestDraftCountsShardsAndHeaders(t *testing.T) {
	wide := map[string]any{}
	for i := range 60 {
		wide[fmt.Sprint(i)] = "a value of some length"
	}
	binding := func(headers map[string]any) func(string) model.Declaration {
		return func(name string) model.Declaration {
			b := route.Binding{Exchange: "x", Queue: "q", Headers: maps.Clone(headers)}
			b.Headers["name"] = name
			return b
		}
	}
	for name, one := range map[string]func(string) model.Declaration{
		"shards": func(name string) model.Declaration { return model.Settings{Name: name, Shards: 16} },
		"wide":   binding(wide),
		"large":  binding(map[string]any{"a": strings.Repeat("v", 62<<10)}),
	} {
		m := NewMachine(RoleMetadata, topology.New(topology.Limits{}))
		ds := []model.Declaration{route.Exchange{Name: "x", Kind: route.HeadersMatch}, model.Settings{Name: "q"}}
		for i := range 100 {
			ds = append(ds, one(fmt.Sprint("n", i)))
		}
		require.True(t, m.Topology.IsLong(ds, false), name)
		cmd, steps := Reconcile{}.AppendTo(nil, 1, 0, topology.Limits{}, ds), 0
		m.PrepareAnnounced(cmd, 1, func() { steps++ })
		require.GreaterOrEqual(t, steps, 10, name)
		res, _ := m.Apply(1, cmd, nil)
		differences, err := model.DecodeReconciled(res.Answer.Data)
		require.NoError(t, err, name)
		require.Len(t, differences.Differences, len(ds), name)
		require.Zero(t, m.Undrafted(), name)
		require.Equal(t, name != "shards", m.Topology.PruningIsLong(), name)
	}
}

// Goal: a dry run finds the same differences as the command, but does not spend the work of encoding them.
func TestDryRunEncodesNoAnswer(t *testing.T) {
	m := NewMachine(RoleAll, topology.New(topology.Limits{}))
	ds := []model.Declaration{route.Exchange{Name: "x", Kind: route.Topic}, route.Exchange{Name: "y", Kind: route.Fanout}}
	cmd := Reconcile{}.AppendTo(nil, 1, 0, topology.Limits{}, ds)
	d := NewDraft(RoleAll, cmd)
	planned, _, err := m.DryRun(d, func() {})
	require.NoError(t, err)
	require.Len(t, planned.Differences, len(ds))
	require.Nil(t, d.reconciling.Answer)

	res, _ := m.Apply(1, cmd, nil)
	done, err := model.DecodeReconciled(res.Answer.Data)
	require.NoError(t, err)
	require.Equal(t, planned, done)
}

// Goal: an event changes nothing in a machine, and neither does a command in events that is cut short.
func TestDraftEventIsIgnored(t *testing.T) {
	m := NewMachine(RoleMetadata, topology.New(topology.Limits{}))
	before, piece := m.AppendTo(nil), AppendDeclare(nil, 0, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: "q"}})
	want := DraftEvent{Verb: DraftChunk, ID: 7, Chunk: piece}
	cmd := want.AppendTo(nil, 0)
	got, ok := DraftEventOf(cmd)
	require.True(t, ok)
	require.Equal(t, want, got)
	_, ok = DraftEventOf(piece)
	require.False(t, ok)
	res, out := m.Apply(1, cmd, nil)
	require.Zero(t, res.Kept)
	require.Empty(t, out)
	for n := range len(piece) {
		m.PrepareAnnounced(piece[:n], 1, func() {})
		require.Nil(t, m.draft)
	}
	require.Equal(t, before, m.AppendTo(nil))
}
