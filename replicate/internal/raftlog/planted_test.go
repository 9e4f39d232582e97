package raftlog

import (
	"testing"

	"github.com/boursemq/bourse/internal/test/planted"
)

// Goal: the tests of this package find the mistakes that lose data. Method: each is planted, and a test must fail.

var mistakes = []struct{ name, file, right, wrong string }{
	{"a step is not synced", "logdb.go", "return s.write(true, records...)", "return s.write(false, records...)"},
	{"a snapshot is not synced", "logdb.go", "s.write(true, groupRecord(kindSnapshot,", "s.write(false, groupRecord(kindSnapshot,"},
	{"a vote stays in memory", "logdb.go", " || g.state.Vote != state.Vote {", " {"},
	{"a new leader truncates one entry too many", "state.go", "s.truncateLocked(g, e.index)", "s.truncateLocked(g, e.index-1)"},
	{"a cut removes one entry too many", "state.go", "min(to-g.first+1,", "min(to-g.first+2,"},
	{
		"entries are removed before their snapshot", "logdb.go", "s.write(true, groupRecord(kindSnapshot,",
		"s.write(true, groupRecord(kindCut, id, nil, n.index), groupRecord(kindSnapshot,",
	},
	{
		"bodies are freed before the next snapshot", "logdb.go", "n.blocks, n.refers = s.takeOffer(id)",
		"s.Release(s.group(id.ShardID, id.ReplicaID).snapshot.blocks...); n.blocks, n.refers = s.takeOffer(id)",
	},
	{"a received snapshot does not name its blocks", "incomingsnapshot.go", "return e.blocks, true", "return nil, true"},
	{"entries that are not committed stand in for bodies", "incomingsnapshot.go", " && upTo < g.state.Commit;", ";"},
	{"the tail of a step that was cut off counts", "state.go", "return all[len(all)-n:]", "return all[:n]"},
	{
		"the tail of a former leader stays", "state.go", "\t\ts.truncateLocked(g, e.index)\n\t\tif e.index != g.end() {",
		"\t\tif e.index >= g.first && e.index < g.end() {\ng.entries = slices.Clone(g.entries)\n" +
			"s.log.Free(g.entries[e.index-g.first].pos)\ng.entries[e.index-g.first] = e.place\ncontinue\n}\nif e.index != g.end() {",
	},
}

func TestPlanted(t *testing.T) {
	// The full sizes run only if the small ones miss the mistake.
	find := planted.Fails(`(?m)^(--- FAIL: \w+|panic: .*)`, nil, []string{"-long"})
	var all []planted.Bug
	for _, m := range mistakes {
		edit := planted.Edit{File: "replicate/internal/raftlog/" + m.file, Right: m.right, Wrong: m.wrong}
		all = append(all, planted.Bug{Name: m.name, Edits: []planted.Edit{edit}, Find: find})
	}
	planted.Run(t, all)
}
