package topology

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

func TestShardsAreBehindAConsistentHash(t *testing.T) {
	top := declared(t, model.Settings{Name: "q", Shards: 5}, model.Settings{Name: "later"},
		route.Exchange{Name: "hash", Kind: route.ConsistentHash}, route.Exchange{Name: "all", Kind: route.Fanout},
		route.Binding{Exchange: "all", Queue: "q"}, route.Binding{Exchange: "all", Queue: "later"})
	change := top.edit() // callers cannot bind a shard
	for i := range 5 {
		require.NoError(t, change.routes.AddBinding(route.Binding{Exchange: "hash", Queue: model.ShardName("q", i)}, 100))
	}
	top = change.done()
	checkTopology(t, top)
	for i := range 200 {
		key := fmt.Sprint(i)
		want, err := top.Route("hash", key, nil, nil)
		require.NoError(t, err)
		for _, m := range []model.Message{{ID: key}, {GroupID: key, ID: "other"}} {
			m.Exchange = "all"
			got, err := top.RouteMessage(&m)
			require.NoError(t, err)
			require.Equal(t, append(want, top.Target("later")), got)
		}
	}
}

func TestShardsGetGroupsOfTheirOwn(t *testing.T) {
	top := New(Limits{})
	declare := func(g Grouping, ds ...model.Declaration) {
		next, created, err := top.Declare(ds)
		require.NoError(t, err)
		next.AssignGroups(created, g)
		top = next
	}
	declare(Grouping{MaxGroups: 3}, model.Settings{Name: "a"}, model.Settings{Name: "b"}, model.Settings{Name: "c"})
	busy := Grouping{MaxGroups: 3, Loads: []Load{{3, 1000}, {4, 500}}}
	declare(busy, model.Settings{Name: "q", Shards: 2}, model.Settings{Name: "r", Shards: 6}, model.Settings{Name: "s", Shards: 1})
	groups := func(name string) (all []uint64) {
		for _, def := range top.QueuesOf(name) {
			all = append(all, top.Group(def.ID))
		}
		return all
	}
	require.Equal(t, []uint64{5, 4}, groups("q"))
	require.Equal(t, []uint64{5, 4, 3, 5, 4, 3}, groups("r"))
	require.Equal(t, [][]uint64{{4, 5}, {3, 4, 5}}, top.ShardGroups())
}

func TestShardsDecodeOnlyComplete(t *testing.T) {
	add := func(d model.Settings) func(*editor) {
		return func(e *editor) { require.NoError(t, e.createQueue(d.WithDefaults())) }
	}
	for name, corrupt := range map[string]func(*editor){
		"":                        func(*editor) {},
		"without the first":       func(e *editor) { e.removeQueue(model.ShardName("q", 0)) },
		"without the last":        func(e *editor) { e.removeQueue(model.ShardName("q", 2)) },
		"one more":                add(model.Settings{Name: model.ShardName("q", 3), Shards: 3}),
		"a whole as a queue":      add(model.Settings{Name: "r", Shards: 1}),
		"a queue of the name too": add(model.Settings{Name: "q"}),
	} {
		change := declared(t, model.Settings{Name: "q", Shards: 3}).edit()
		corrupt(&change)
		r := wire.NewReader(change.done().AppendTo(nil))
		_, err := Read(&r, Limits{})
		require.Equal(t, name != "", err != nil, "%s: %v", name, err)
	}
}
