package raftlog

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Goal: the tests of this package find the mistakes that lose data. Method: each is planted in a build of its own, whose tests must fail.
// Without -planted it is only checked that each has its place in the code.

var planted = flag.Bool("planted", false, "build and test the store with each mistake")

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
	found := regexp.MustCompile(`(?m)^(--- FAIL: \w+|panic: .*)`)
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) {
			text, err := os.ReadFile(m.file)
			must(t, err)
			if strings.Count(string(text), m.right) != 1 {
				t.Fatalf("%s does not hold this once: %s", m.file, m.right)
			}
			if !*planted {
				return
			}
			wrong, overlay := filepath.Join(t.TempDir(), m.file), filepath.Join(t.TempDir(), "overlay.json")
			must(t, os.WriteFile(wrong, []byte(strings.Replace(string(text), m.right, m.wrong, 1)), 0o600))
			replace, err := json.Marshal(map[string]any{"Replace": map[string]string{m.file: wrong}})
			must(t, err)
			must(t, os.WriteFile(overlay, replace, 0o600))
			out, err := exec.Command("go", "test", "-vet=off", "-count=1", "-failfast", "-overlay", overlay, ".", "-long").CombinedOutput()
			if err == nil || !found.Match(out) {
				t.Fatalf("not found:\n%s", out)
			}
			t.Logf("%s", found.Find(out))
		})
	}
}
