package membership

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: a Config.Name passes only from a member that is gone, and an address evicts no member that has one. Method: tables and statuses
// that are written by hand.

const testLease = 10 * time.Second

func named(name string) Naming { return Naming{NodeName: name, Named: true} }

// namedTable returns the members 1 to size, called web-1 and so on, of which three vote. All are up.
func namedTable(size int) (*Table, Statuses) {
	table, seen := &Table{Cluster: 9, Version: 1, Voters: 3}, Statuses{}
	for node := uint64(1); node <= uint64(size); node++ {
		m := Member{Node: node, Name: NameOf(node), Address: fmt.Sprint("a:", node), Naming: named(fmt.Sprint("web-", node))}
		if node <= 3 {
			m.Role = Voter
		}
		table.Members = append(table.Members, m)
		seen[node] = Status{Up: true, CaughtUp: true, Naming: m.Naming}
	}
	return table, seen
}

func leaving(t *Table) []uint64 {
	return t.nodes(func(m Member) bool { return m.Leaving && m.Replaced })
}

func TestNamePassesOnlyFromAnUnreachableMember(t *testing.T) {
	table, seen := namedTable(3)
	next := Applicant{Node: 100, Address: "b:1", Naming: named("web-3")}
	for _, s := range []Status{{Up: true}, {}, {DownFor: testLease - 1}, {DownFor: time.Hour, Reached: true}} {
		seen[3] = s
		_, err := table.AdmitNamed(next, seen, testLease)
		require.ErrorContains(t, err, "the name web-3 belongs to", "%+v", s)
	}
	seen[3] = Status{DownFor: testLease}
	table, err := table.AdmitNamed(next, seen, testLease)
	require.NoError(t, err)
	admitted, _ := table.Member(100)
	for _, m := range table.Members {
		require.Equal(t, m.Node == 3, admitted.IsSuccessor(m), "node %d", m.Node)
	}
	again, err := table.AdmitNamed(next, seen, testLease)
	require.NoError(t, err)
	require.Same(t, table, again)
	_, err = table.AdmitNamed(Applicant{Node: 101, Address: "b:2", Naming: next.Naming}, seen, testLease)
	require.Error(t, err, "a second empty node with that name")

	ready, absent := Status{Up: true, CaughtUp: true}, Status{DownFor: testLease}
	for _, c := range []struct {
		old, successor Status
		leaves         []uint64
	}{
		{absent, Status{Up: true}, nil},
		{absent, absent, nil},
		{ready, Status{DownFor: testLease - 1}, nil},
		{absent, ready, []uint64{3}},
		{ready, ready, []uint64{3}},
		{ready, absent, []uint64{100}},
	} {
		seen[3] = c.old
		seen[100] = c.successor
		require.Equal(t, c.leaves, leaving(table.NextByName(seen, testLease).NextByName(seen, testLease)), "%+v", c)
	}
}

func TestAddressEvictsOnlyAmongUnnamedMembers(t *testing.T) {
	host := Naming{NodeName: "host"}
	for _, c := range []struct {
		old, arrives Naming
		evicts       bool
	}{
		{named("a"), named("b"), false}, {named("a"), host, false}, {named("host"), host, false}, {host, named("b"), false},
		{host, host, true},
	} {
		table, seen := namedTable(3)
		table.Members[2].Naming = c.old
		seen[3] = Status{DownFor: time.Minute}
		seen[100] = Status{Up: true, CaughtUp: true}
		table, err := table.AdmitNamed(Applicant{Node: 100, Address: "a:3", Naming: c.arrives}, seen, testLease)
		require.NoError(t, err)
		next := table.NextByName(seen, testLease).Next(seen, nil, Timeouts{Absent: time.Hour, Brief: testLease})
		require.Equal(t, c.evicts, leaving(next) != nil, "%+v", c)
	}
}

func TestSetNameReplacesADefaultNameOnlyIfThatIsUnique(t *testing.T) {
	table, seen := namedTable(5)
	for node := uint64(4); node <= 5; node++ {
		table.Members[node-1].Naming = Naming{NodeName: "host"}
		seen[node] = Status{DownFor: testLease}
	}
	next := Applicant{Node: 100, Address: "b:1", Naming: named("host")}
	_, err := table.AdmitNamed(next, seen, testLease)
	require.ErrorContains(t, err, "not clear which")
	table.Members[4].NodeName = "other"
	table, err = table.AdmitNamed(next, seen, testLease)
	require.NoError(t, err)
	require.Equal(t, []uint64{4}, leaving(table.NextByName(seen, testLease)))
}

func TestFullClusterMakesRoomForASuccessor(t *testing.T) {
	for size, replicas := range map[int]int{maxUnplacedNodes: 0, MaxNodes: 3} {
		table, seen := namedTable(size)
		table.Replicas = replicas
		seen[2] = Status{DownFor: testLease}
		_, err := table.AdmitNamed(Applicant{Node: 100, Address: "b:1", Naming: named("new")}, seen, testLease)
		require.ErrorContains(t, err, "the limit")
		next := Applicant{Node: 100, Address: "b:1", Naming: named("web-2")}
		table, err = table.AdmitNamed(next, seen, testLease)
		require.NoError(t, err)
		require.Len(t, table.Members, size)
		require.Equal(t, []uint64{2}, leaving(table))
		table, err = table.without(table.Members[1]).AdmitNamed(next, seen, testLease)
		require.NoError(t, err)
		require.Len(t, table.Members, size)
	}
}

func TestMembersSwapTheirNames(t *testing.T) {
	table, seen := namedTable(3)
	seen[1], seen[2] = seen[2], seen[1]
	for range 4 {
		table = table.NextByName(seen, testLease)
		require.Empty(t, leaving(table))
	}
	require.Equal(t, []Naming{named("web-2"), named("web-1")}, []Naming{table.Members[0].Naming, table.Members[1].Naming})
}

func TestFoundersHaveDifferentNames(t *testing.T) {
	all := []Seeker{}
	for i, name := range []string{"a", "b", "b", "c"} {
		all = append(all, Seeker{Node: uint64(i + 1), Address: fmt.Sprint("a:", i+1), Expect: 3, Naming: named(name)})
	}
	random := func() uint64 { return 9 }
	promise, _ := all[0].Form(all[1:3], true, random)
	require.Nil(t, promise)
	promise, _ = all[0].Form(all[1:], true, random)
	require.Equal(t, "a, b, c", promise.table().Names(nil).List([]uint64{1, 2, 4}))
}

func TestDefaultNameIsValid(t *testing.T) {
	for host, want := range map[string]string{
		"web-0.web.prod.svc": "web-0", "Ann's Mac": "Ann-s-Mac", "": "host", "123456789012": "host-123456789012", "_x": "host-_x",
		"日本": "host", strings.Repeat("a", 99): strings.Repeat("a", MaxNameBytes),
	} {
		require.Equal(t, want, DefaultName(host))
		require.NoError(t, CheckName(want))
	}
}
