package membership

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: the table follows what members announce about their shutdowns, and the cluster goes on without those that stay away. Method: single
// steps from a table of three voters and the spare 4.

func withSpare(t *testing.T) (*Table, Statuses) {
	table, err := First(1, map[uint64]string{1: NameOf(1), 2: NameOf(2), 3: NameOf(3)}, nil, 3).Admit(4, "")
	require.NoError(t, err)
	table.Replicas = 3
	seen := Statuses{}
	for _, m := range table.Members {
		seen[m.Node] = Status{Up: true, CaughtUp: true, Demotable: true}
	}
	return table, seen
}

func TestTheTableRecordsShutdowns(t *testing.T) {
	table, seen := withSpare(t)
	for _, step := range []struct {
		what   string
		status Status
		want   Shutdown
	}{
		{"a crash", Status{}, NoShutdown},
		{"a shutdown", Status{Up: true, Shutdown: Stopped}, Stopped},
		{"a handover", Status{Up: true, Shutdown: HandingOver}, HandingOver},
		{"its end", Status{Shutdown: HandingOver}, Stopped},
		{"a coordinator that has never heard from it", Status{}, Stopped},
		{"a restart", Status{Up: true}, Stopped},
		{"it has caught up", Status{Up: true, CaughtUp: true}, NoShutdown},
	} {
		seen[1] = step.status
		table = table.NextByShutdown(seen)
		require.Equal(t, step.want, table.ShutdownOf(1), step.what)
		require.Same(t, table, table.NextByShutdown(seen), step.what)
	}
}

func TestAMemberThatStaysAway(t *testing.T) {
	const wait = 20 * time.Second
	away := Status{Shutdown: Stopped, DownFor: wait, Demotable: true}
	changed := func(change func(*Status)) Status {
		s := away
		change(&s)
		return s
	}
	for name, test := range map[string]struct {
		node   uint64
		status Status
		never  bool
		want   string // its Stage
	}{
		"a spare is dropped":        {node: 4, status: away, want: "removing"},
		"a voter loses its vote":    {node: 1, status: changed(func(s *Status) { s.Holds = 1 }), want: "demoting"},
		"replicas must move first":  {node: 4, status: changed(func(s *Status) { s.Holds = 1 })},
		"not yet":                   {node: 4, status: changed(func(s *Status) { s.DownFor-- })},
		"after a crash":             {node: 4, status: changed(func(s *Status) { s.Shutdown = NoShutdown })},
		"another member reaches it": {node: 4, status: changed(func(s *Status) { s.Reached = true })},
		"a negative ReplaceAfter":   {node: 4, status: away, never: true},
	} {
		table, seen := withSpare(t)
		seen[test.node] = test.status
		timeouts := Timeouts{Absent: time.Hour, Brief: wait / 2, Return: wait}
		if test.never {
			timeouts.Absent = 0
		}
		m, _ := table.NextByShutdown(seen).Next(seen, nil, timeouts).Member(test.node)
		require.EqualValues(t, test.want, m.Stage(), name)
	}
}

// A node of an earlier release does not ask for OnVoters, and would spread the queues whenever it led.
func TestQueuesStayOnTheVotersOnlyIfAllAsk(t *testing.T) {
	for _, other := range []bool{false, true} {
		var p Proposal
		p.place([]Seeker{{Node: 1, Replicas: 3, OnVoters: true}, {Node: 2, Replicas: 3, OnVoters: other}})
		require.Equal(t, other, p.OnVoters)
	}
}
