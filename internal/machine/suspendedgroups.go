package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
)

// suspendedGroups counts the suspended jobs of each message group, for its statistics. It is derived from the messages, and rebuilt as a
// snapshot is read.
type suspendedGroups struct {
	all *btree.Tree[suspendedGroup] // nil until a job with a group is suspended
}

type suspendedGroup struct {
	name string
	jobs int
}

var newSuspendedGroups = btree.Maker(func(a, b suspendedGroup) bool { return b.name < a.name }, nil)

// add changes the count of a group by n. The name "" stands for no group.
func (s *suspendedGroups) add(name string, n int) {
	if name == "" {
		return
	}
	trees.Make(&s.all, newSuspendedGroups)
	g := suspendedGroup{name: name, jobs: s.of(name) + n}
	if g.jobs == 0 {
		btree.Delete(s.all, g)
	} else {
		btree.ReplaceOrInsert(s.all, g)
	}
}

func (s *suspendedGroups) of(name string) int {
	g, _ := btree.Get(s.all, suspendedGroup{name: name})
	return g.jobs
}

func (s *suspendedGroups) memory() int64 { return btree.Bytes(s.all) }
