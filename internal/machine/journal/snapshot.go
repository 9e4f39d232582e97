package journal

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// View is the journals at one moment. It can be written on another goroutine while its Table changes.
type View struct{ all *btree.Tree[Job] }

// View returns a copy of the journals that later changes do not affect. s may be nil.
func (s *Table) View() View {
	if s == nil {
		return View{}
	}
	return View{btree.Clone(s.all)}
}

// Write appends the count, and then the journals by number. room is as for trees.Write.
func (v View) Write(buf *[]byte, room func() bool) {
	trees.Write(v.all, buf, room, Job.appendTo)
}

func (j Job) appendTo(dst []byte) []byte {
	return wire.AppendBool(wire.AppendString(wire.AppendUvarint(dst, j.Number), string(j.Journal)), j.StartedHere)
}

// smallestJournal is the least number of bytes of a journal in a snapshot.
const smallestJournal = 11

// Decode reads what View.Write wrote, and returns nil if there is no journal. markExtended is as for Set.
func Decode(r *wire.Reader, markExtended bool) (s *Table) {
	last := uint64(0)
	for range r.Count(smallestJournal) {
		j := Job{Number: r.Uvarint(), Journal: model.Journal(r.String()), StartedHere: r.Bool()}
		_, j.Suspended = j.Pending()
		if j.Number <= last || !j.valid() {
			r.Fail()
			return s
		}
		if s == nil {
			s = New()
		}
		s.Set(j, markExtended)
		last = j.Number
	}
	return s
}

func (j Job) valid() bool {
	_, pending := j.Pending()
	return j.Valid() && j.Origin() != 0 && j.Suspended == pending && (j.StartedHere || !pending) && (j.Started() || !j.StartedHere)
}

// Suspension is a delayed message whose journal is suspended.
type Suspension struct {
	Group string
	Size  uint32
}

// Check panics if invariant 3 or 4 does not hold. all lists the suspended messages of the queue.
func (s *Table) Check(all []Suspension) {
	for j := range btree.All(s.all) {
		invariant.Check(j.valid() && (s.durable || !j.StartedHere), "journals 3: %+v", j)
	}
	suspended, bytes := 0, int64(0)
	var counted suspendedGroups
	for _, x := range all {
		suspended++
		bytes += int64(x.Size)
		counted.add(x.Group, 1)
	}
	invariant.Check(btree.Len(counted.all) == btree.Len(s.suspendedIn.all), "journals 4: the groups with suspended jobs differ")
	for g := range btree.All(counted.all) {
		invariant.Check(g.jobs == s.suspendedIn.of(g.name), "journals 4: %+v, counted %d", g, s.suspendedIn.of(g.name))
	}
	invariant.Check(suspended == s.suspended && bytes == s.suspendedBytes,
		"journals 4: %d suspended messages of %d bytes, counted %d and %d", suspended, bytes, s.suspended, s.suspendedBytes)
}
