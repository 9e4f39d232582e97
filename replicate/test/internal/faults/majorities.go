//go:build linux

package faults

import (
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// majorities has the newest membership that Dragonboat has applied, by Raft group. It owes nothing to the member table or the layout, on
// which the probes rely.
type majorities map[uint64]seam.Replica

// check describes a group of which no majority of the voters runs in the given processes, or returns "". A group counts from when it first
// had a majority, since its founders do not start at the same moment.
func (known majorities) check(statuses map[*member]*app.Status) string {
	newest, running := maps.Clone(known), map[uint64][]uint64{}
	for _, status := range statuses {
		for _, replica := range status.Inside.Replicas {
			running[replica.Group] = append(running[replica.Group], replica.ID)
			if replica.Change > newest[replica.Group].Change {
				newest[replica.Group] = replica
			}
		}
	}
	for _, group := range slices.Sorted(maps.Keys(newest)) {
		voters := newest[group].Voters
		up := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return !slices.Contains(running[group], id) })
		if 2*len(up) > len(voters) {
			known[group] = newest[group]
		} else if _, had := known[group]; had {
			return fmt.Sprintf("group %d has the voters %v, of which only %v run", group, voters, up)
		}
	}
	return ""
}
