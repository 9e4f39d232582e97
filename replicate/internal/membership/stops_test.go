package membership

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: no change of the members undermines a reservation. Method: made-up tables.

func runningTable(voters, spares int) (*Table, Statuses) {
	t, seen := &Table{Cluster: 1, Version: 1, Voters: voters}, Statuses{}
	for i := range voters + spares {
		m := Member{Node: uint64(i + 1), Name: NameOf(uint64(i + 1)), Role: Voter}
		if i >= voters {
			m.Role = Spare
		}
		t.Members = append(t.Members, m)
		seen[m.Node] = Status{Up: true, CaughtUp: true}
	}
	return t, seen
}

func TestARemovalWaitsForAHolder(t *testing.T) {
	table, seen := runningTable(3, 0)
	table, err := table.GrantStop(1, time.Minute).Remove(2, seen)
	require.NoError(t, err)
	require.Same(t, table, table.Next(seen, nil, Timeouts{}))
	require.Contains(t, table.Obstacle(table.Members[1], seen), "node 1 has reserved a stop")
	require.Same(t, table, table.EndStop(1, Stop{Asked: 1}), "it has changed since")
	table = table.EndStop(1, table.Members[0].Stop)
	require.Equal(t, Removing, table.Next(seen, nil, Timeouts{}).Members[1].Role)
}

func TestAHolderIsNotPromoted(t *testing.T) {
	table, seen := runningTable(3, 1)
	table = table.GrantStop(4, time.Minute).WithVoters(5)
	require.Same(t, table, table.Next(seen, nil, Timeouts{}))
	require.Equal(t, Promoting, table.RevokeStop(4).Next(seen, nil, Timeouts{}).Members[3].Role)
}

func TestAWaiterKeepsItsPlace(t *testing.T) {
	table, _ := runningTable(3, 0)
	table = table.AskStop(2).AskStop(1)
	require.Same(t, table, table.AskStop(2))
	require.Equal(t, table.Members[1].Stop, table.GrantStop(2, time.Minute).RevokeStop(2).Members[1].Stop)
}
