package machine

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/route"
)

// Goal: a draft changes no result. Method: two machines get the same commands, some of them in the pauses of the one that prepares. Those
// edit the same exchange, and then succeed or fail.
func TestDraftChangesNoResult(t *testing.T) {
	declare := func(ds ...Declaration) []byte { return AppendDeclare(nil, 1, 0, TopologyLimits{}, ds) }
	for _, between := range []string{"q", "missing"} {
		fresh := func() *Machine { return NewMachine(RoleAll, NewTopology(TopologyLimits{})) }
		m, plain := fresh(), fresh()
		apply := func(cmd []byte) {
			got, _ := m.Apply(1, cmd, nil)
			want, _ := plain.Apply(1, cmd, nil)
			require.Equal(t, want, got)
			require.Equal(t, plain.AppendTo(nil), m.AppendTo(nil))
			m.Topology.Table.Check()
		}
		n := 0
		binding := func(queue string) Declaration {
			n++
			return route.Binding{Exchange: "x", Queue: queue, Key: fmt.Sprint("a.", n)}
		}
		apply(declare(route.Exchange{Name: "x", Kind: route.Topic}, Settings{Name: "q"}, binding("q")))
		ds := []Declaration{Settings{Name: "r"}}
		for range 2 * draftStep {
			ds = append(ds, binding("r"))
		}
		for _, cmd := range [][]byte{declare(ds...), AppendRemove(nil, 1, 0, 0, ds[:1])} {
			pauses := 0
			holds := m.Prepare(NewDraft(RoleAll, cmd), func() { pauses++; apply(declare(binding("q"), binding(between))) })
			require.GreaterOrEqual(t, pauses, 2)
			require.Equal(t, between == "missing", holds)
			apply(declare(Settings{Name: "q"})) // another command does not take the draft
			before := m.Undrafted()
			apply(cmd)
			require.Equal(t, holds, m.Undrafted() == before)
		}
	}
}
