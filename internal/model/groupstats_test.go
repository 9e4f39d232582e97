package model

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: a message group in several shards is ranked by its sum, and withheld IDs are not added up. Method: two lists.
func TestMergeGroupsAddsUpShards(t *testing.T) {
	got := MergeGroups(3, [][]GroupStats{
		{{ID: "a", Backlog: 6}, {Backlog: 5}, {ID: "b", Backlog: 4, Ready: 3, Delayed: 1, Unacked: 2, Oldest: time.Second}},
		{{Backlog: 4}, {ID: "b", Backlog: 3, Ready: 1, Delayed: 2, Unacked: 3, Oldest: time.Minute}},
	})
	require.Equal(t, []GroupStats{
		{ID: "b", Backlog: 7, Ready: 4, Delayed: 3, Unacked: 5, Oldest: time.Minute}, {ID: "a", Backlog: 6}, {Backlog: 5},
	}, got)
}
