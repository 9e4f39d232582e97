package identity

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// Goal: no confirmed message is lost while a minority of the disks is wiped or restored; good data is never given up; the cluster heals by
// itself. Method: processes exchange claims in random order, crash around their writes and are partitioned. Raft is reduced to its promise:
// a leader and the members with which it exchanges messages confirm if they are a majority, and must then know all earlier messages.

var seeds = flag.Int("seeds", 8, "runs of TestSimulation for each cluster size")

// disk is a directory.
type disk struct {
	record *Record
	has    int  // the log holds the messages 1 to has
	bad    bool // it has forgotten something
}

// process is a running node.
type process struct {
	*Node
	id      uint64
	disk    *disk
	forming int // steps for which it has been Forming
}

type world struct {
	t         *testing.T
	rnd       *rand.Rand
	members   []uint64
	disks     map[uint64]*disk
	running   map[uint64]*process
	clone     *process // is not at the address of its member
	cut       map[[2]uint64]bool
	late      []func()
	confirmed int
	now       uint64
	lenient   bool // good data may be excluded
}

func newWorld(t *testing.T, size int, seed uint64) *world {
	w := &world{t: t, rnd: rand.New(rand.NewPCG(seed, uint64(size))), disks: map[uint64]*disk{}, running: map[uint64]*process{}}
	w.cut = map[[2]uint64]bool{}
	for id := range uint64(size) {
		w.members = append(w.members, id+1)
		w.disks[id+1] = &disk{}
	}
	return w
}

func (w *world) random() uint64 { return w.rnd.Uint64() | 1<<63 }
func (w *world) any() uint64    { return w.members[w.rnd.IntN(len(w.members))] }
func (w *world) majority() int  { return len(w.members)/2 + 1 }

func (w *world) launch(id uint64, d *disk) *process {
	if d.record == nil {
		first := First(id, d.has > 0, false, w.random)
		d.record = &first
	}
	p := &process{Node: New(*d.record, w.members, w.random), id: id, disk: d}
	p.Facts.Admits = true
	return p
}

func (w *world) start(ids ...uint64) {
	for _, id := range ids {
		if w.running[id] == nil {
			w.running[id] = w.launch(id, w.disks[id])
		}
	}
}

func (w *world) kill(ids ...uint64) {
	for _, id := range ids {
		delete(w.running, id)
	}
}

func (w *world) linked(a, b uint64) bool { return !w.cut[[2]uint64{min(a, b), max(a, b)}] }

// ping is one hello and its answer.
func (w *world) ping(p *process, to uint64) {
	q := w.running[to]
	if q == nil || !w.linked(p.id, to) {
		p.Unreachable(to)
		return
	}
	hello := p.Claim()
	if w.rnd.IntN(10) == 0 { // a copy of it comes late, over another connection
		w.late = append(w.late, func() {
			if q.views[p.id].answering == p.start && q.views[p.id].contact == Up {
				q.Hear(&hello, false)
			}
		})
	}
	q.Hear(&hello, false)
	answer := q.Claim()
	p.Hear(&answer, true)
}

// work stores a record, and rejoins if that is possible.
func (w *world) work(p *process, tick, crash bool) {
	w.now++
	p.forming++
	if p.Status().State != Forming {
		p.forming = 0
	}
	p.Facts.Waited = p.forming > 12
	next, due := p.Next(tick, w.now)
	if s := p.Status(); !due && s.State == Rejoinable && w.admit(p, s) {
		next = p.Admitted()
		due = true
		p.disk.has = 0
		p.disk.bad = false
	}
	if !due {
		return
	}
	if next.Phase > Member && !p.disk.bad && next.Cause != Unused && !w.lenient {
		w.t.Fatalf("the good data of node %d is excluded: %+v", p.id, next)
	}
	if next.Phase != p.stored.Phase {
		p.forming = 0
	}
	p.disk.record = &next
	if crash && w.running[p.id] == p {
		w.kill(p.id)
		return
	}
	p.Stored(next)
}

// admit is a change of the members, which a majority without the applicant has to commit.
func (w *world) admit(p *process, s Status) bool {
	for _, id := range s.Voters {
		if q := w.running[id]; q != nil && !q.Occupied(p.id) && w.linked(id, p.id) && w.confirm(id, p.id) {
			if p == w.clone {
				w.t.Fatalf("a clone evicts node %d", p.id)
			}
			q.Retire(p.id)
			return true
		}
	}
	return false
}

func (w *world) carries(a, b uint64) bool {
	p := w.running[a]
	return p != nil && p.Carries(b)
}

// confirm has a leader confirm a message, if it has a majority without one member.
func (w *world) confirm(leader, without uint64) bool {
	quorum := slices.DeleteFunc(slices.Clone(w.members), func(id uint64) bool {
		return id != leader && (id == without || !w.linked(leader, id) || !w.carries(leader, id) || !w.carries(id, leader))
	})
	if len(quorum) < w.majority() {
		return false
	}
	if !w.lenient && !slices.ContainsFunc(quorum, func(id uint64) bool { return w.disks[id].has == w.confirmed }) {
		w.t.Fatalf("nodes %v elect, and lack message %d", quorum, w.confirmed)
	}
	w.confirmed++
	for _, id := range quorum {
		w.disks[id].has = w.confirmed
		if w.running[id] != nil {
			w.running[id].Facts.Serving = true
			w.work(w.running[id], false, false)
			w.running[id].Facts.Serving = false
		}
	}
	return true
}

func (w *world) processes() (all []*process) {
	for _, id := range slices.Sorted(maps.Keys(w.running)) {
		all = append(all, w.running[id])
	}
	if w.clone != nil {
		all = append(all, w.clone)
	}
	return all
}

// settle runs without faults.
func (w *world) settle(rounds int) {
	for range rounds {
		for _, p := range w.processes() {
			for _, to := range p.others {
				w.ping(p, to)
			}
			w.work(p, true, false)
		}
	}
}

// randomStep takes a random step that is no fault of a disk.
func (w *world) randomStep(crashes bool) {
	id := w.any()
	p, other := w.running[id], w.any()
	if w.clone != nil && w.rnd.IntN(3) == 0 {
		p = w.clone
	}
	switch n := w.rnd.IntN(200); {
	case n < 6:
		w.start(id)
	case crashes && n < 8:
		w.kill(id)
	case crashes && n < 11:
		w.cut[[2]uint64{min(id, other), max(id, other)}] = w.rnd.IntN(3) == 0
	case n < 15 && len(w.late) > 0:
		w.late[0]()
		w.late = w.late[1:]
	case p == nil:
	case n < 30:
		w.confirm(id, 0)
	case n < 100:
		w.work(p, n%3 == 0, crashes && n == 99)
	case other != p.id:
		w.ping(p, other)
	}
}

func (w *world) healthy() bool {
	for _, a := range w.members {
		for _, b := range w.members {
			if a != b && !w.carries(a, b) {
				return false
			}
		}
	}
	return true
}

func (w *world) heal() {
	w.t.Helper()
	clear(w.cut)
	w.start(w.members...)
	for range 60 {
		w.settle(1)
		if w.healthy() {
			w.settle(3)
			if w.healthy() && w.confirm(1, 0) {
				return
			}
		}
	}
	w.t.Fatalf("the cluster does not heal:%s", w)
}

func (w *world) String() (text string) {
	for _, p := range w.processes() {
		record, _ := json.Marshal(p.stored)
		text += fmt.Sprintf("\n%+v %s", p.Status(), record)
	}
	return text
}

func (w *world) wipe(id uint64) {
	w.kill(id)
	w.disks[id] = &disk{bad: true}
}

// backUp returns a function that restores the present state of a disk.
func (w *world) backUp(id uint64) (restore func()) {
	copied := *w.disks[id]
	return func() {
		w.kill(id)
		w.disks[id] = &disk{record: copied.record, has: copied.has, bad: true}
	}
}

func (w *world) expect(id uint64, want State) {
	w.t.Helper()
	if got := w.running[id].Status().State; got != want {
		w.t.Fatalf("node %d is in state %d, want %d:%s", id, got, want, w)
	}
}

func TestSimulation(t *testing.T) {
	for size := 2; size <= 5; size++ {
		t.Run(fmt.Sprint(size, " members"), func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(*seeds) {
				if !t.Run(fmt.Sprint(seed), func(t *testing.T) { simulate(newWorld(t, size, seed)) }) {
					return
				}
			}
		})
	}
}

func simulate(w *world) {
	stir := func(steps int, crashes bool) {
		for range steps * len(w.members) {
			w.randomStep(crashes)
		}
	}
	stir(150, true) // forming, with late founders
	w.heal()
	for range 2 {
		spare := len(w.members) - w.majority()
		victims := w.rnd.Perm(len(w.members))[:spare]
		var faults []func()
		for _, i := range victims {
			if id := w.members[i]; w.rnd.IntN(2) == 0 {
				faults = append(faults, func() { w.wipe(id) })
			} else {
				faults = append(faults, w.backUp(id))
			}
		}
		w.settle(4) // so that all members know a later state than the copies
		for _, fault := range faults {
			stir(30, true)
			fault()
		}
		stir(100, true)
		w.heal()
	}
	id := w.any()
	copied := *w.disks[id]
	copied.bad = true
	if w.rnd.IntN(2) == 0 {
		copied = disk{bad: true}
	}
	w.clone = w.launch(id, &copied)
	stir(50, false)
	w.settle(4)
	if s := w.clone.Status(); s.State != Displaced || !w.running[id].Status().HasDuplicate || !w.healthy() {
		w.t.Fatalf("the clone of node %d:%s", id, w)
	}
	for _, p := range w.running {
		if cluster := w.running[1].stored.Cluster; p.stored.Cluster != cluster || cluster == 0 {
			w.t.Fatalf("the cluster ids differ:%s", w)
		}
	}
}
