package raftlog

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/storage"
)

// What the tests share: a workload as Raft and its state machines make it, beside a plain model of what must be stored.

const groups = 3

// plain is a replica as it must be found. entries are those behind the snapshot.
type plain struct {
	state    pb.State
	snapshot uint64
	entries  []pb.Entry
	bodies   map[uint64][]byte // that the snapshot refers to
}

func (p *plain) last() uint64 { return p.snapshot + uint64(len(p.entries)) }

func (p *plain) text() string {
	s := fmt.Sprintf("term %d vote %d snapshot %d", p.state.Term, p.state.Vote, p.snapshot)
	for _, e := range p.entries {
		s += fmt.Sprintf(" %d/%d:%x", e.Index, e.Term, crc32.ChecksumIEEE(pb.MustMarshal(&e)))
	}
	for _, index := range slices.Sorted(maps.Keys(p.bodies)) {
		s += fmt.Sprintf(" body %d:%x", index, crc32.ChecksumIEEE(p.bodies[index]))
	}
	return s
}

// span is the model before the call that is under way, and after it.
type span [2][groups]plain

type workload struct {
	s    *Store
	rnd  *rand.Rand
	held [groups][]Block

	mu   sync.Mutex // guards span against those who take images
	span span
}

func idOf(g int) raftio.NodeInfo { return raftio.GetNodeInfo(uint64(g+1), 7) }

func openOn(fs storage.FS) (*Store, error) {
	return Open("log", Options{Storage: storage.Options{FS: fs, SegmentBytes: 4096, CacheBytes: -1}, CheckpointBytes: 8192})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (w *workload) change(to [groups]plain, call func() error) error {
	w.mu.Lock()
	w.span[1] = to
	w.mu.Unlock()
	if err := call(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.span[0] = to
	return nil
}

func (w *workload) run(steps int) (err error) {
	for ; steps > 0 && err == nil; steps-- {
		if g := w.rnd.IntN(4 * groups); g < groups {
			err = w.snapshot(g)
		} else if g == groups {
			err = w.receive(w.rnd.IntN(groups))
		} else {
			err = w.save()
		}
	}
	return err
}

func (w *workload) save() error {
	next, updates := w.span[0], []pb.Update(nil)
	for _, g := range w.rnd.Perm(groups)[w.rnd.IntN(groups):] {
		p, u, n := &next[g], pb.Update{ShardID: idOf(g).ShardID, ReplicaID: idOf(g).ReplicaID}, w.rnd.IntN(4)
		switch what := w.rnd.IntN(20); {
		case what < 5 || p.state.Term == 0: // a new leader, which overwrites what is not committed
			p.state.Term++
			p.state.Vote = 0
			if n > 0 {
				p.entries = p.entries[:p.state.Commit-p.snapshot]
			}
		case what < 8:
			p.state.Vote = 2
		case what == 8: // a snapshot from another node
			p.state.Commit += 1 + w.rnd.Uint64N(3)
			p.snapshot = p.state.Commit
			p.entries = nil
			p.bodies = nil
			u.Snapshot.Index = p.state.Commit
		}
		for range n {
			e := pb.Entry{Index: p.last() + 1, Term: p.state.Term, Key: w.rnd.Uint64()}
			e.Cmd = bytes.Repeat(fmt.Append(nil, e.Key), w.rnd.IntN(30))
			p.entries = append(slices.Clip(p.entries), e)
			u.EntriesToSave = append(u.EntriesToSave, e)
		}
		p.state.Commit += w.rnd.Uint64N((p.last()-p.state.Commit)*2/3 + 1)
		if p.state != w.span[0][g].state {
			u.State = p.state
		}
		updates = append(updates, u)
	}
	return w.change(next, func() error { return w.s.SaveRaftState(updates, 1) })
}

// snapshot keeps some committed entries, and frees or packs some that were kept. Then it takes a snapshot, and cuts the log.
func (w *workload) snapshot(g int) error {
	next, id := w.span[0], idOf(g)
	p := &next[g]
	n := p.state.Commit - p.snapshot
	if n == 0 {
		return nil
	}
	bodies, held := map[uint64][]byte{}, []Block(nil)
	for _, b := range w.held[g] {
		body, known := p.bodies[b.Index]
		what := w.rnd.IntN(4)
		if what < 2 || !known {
			w.s.Release(b)
		}
		if what == 0 || !known {
			continue
		}
		if what == 1 {
			put, err := w.s.Put(id.ShardID, body)
			if err != nil {
				return err
			}
			b.Pos = put[0].Pos
			b.Size = put[0].Size
		}
		bodies[b.Index] = body
		held = append(held, b)
	}
	for _, e := range p.entries[:(n+1)/2] {
		b, _ := w.s.Hold(id, e.Index)
		bodies[e.Index] = e.Cmd
		held = append(held, b)
	}
	w.held[g] = held
	p.snapshot = p.state.Commit
	p.entries = p.entries[n:]
	p.bodies = bodies
	w.s.Offer(id, held)
	u := pb.Update{ShardID: id.ShardID, ReplicaID: id.ReplicaID, Snapshot: pb.Snapshot{Index: p.snapshot}}
	if err := w.change(next, func() error { return w.s.SaveSnapshots([]pb.Update{u}) }); err != nil {
		return err
	}
	return w.s.RemoveEntriesTo(id.ShardID, id.ReplicaID, p.snapshot-w.rnd.Uint64N(2))
}

// receive saves a snapshot from another node, which refers to some blocks that the replica has and to a new one. Meanwhile the replica
// takes a snapshot of its own, after which only a hold keeps some of these.
func (w *workload) receive(g int) error {
	id, p := idOf(g), w.span[0][g]
	own, has := w.s.HoldCommitted(id)
	defer w.s.Release(own...)
	if p.state.Term == 0 {
		return nil
	}
	bodies, blocks := map[uint64][]byte{}, []Block(nil)
	for _, b := range own {
		body := p.bodies[b.Index]
		if b.Index > p.snapshot {
			body = p.entries[b.Index-p.snapshot-1].Cmd
		}
		if w.rnd.IntN(3) > 0 {
			bodies[b.Index] = body
			blocks = append(blocks, b)
		}
	}
	if has > p.state.Commit {
		return fmt.Errorf("group %d offers entry %d, and has committed %d", g, has, p.state.Commit)
	}
	if err := w.snapshot(g); err != nil {
		return err
	}
	index := p.last() + 1
	bodies[index] = bytes.Repeat(fmt.Append(nil, w.rnd.Uint64()), 100)
	put, err := w.s.Put(id.ShardID, bodies[index])
	if err != nil {
		return err
	}
	defer w.s.Release(put...)
	put[0].Index = index
	w.s.Expect(id, index, append(blocks, put...))
	defer w.s.Unexpect(id)
	next := w.span[0]
	next[g].state.Commit = index
	next[g].snapshot = index
	next[g].entries = nil
	next[g].bodies = bodies
	u := pb.Update{ShardID: id.ShardID, ReplicaID: id.ReplicaID, State: next[g].state, Snapshot: pb.Snapshot{Index: index}}
	if err := w.change(next, func() error { return w.s.SaveRaftState([]pb.Update{u}, 1) }); err != nil {
		return err
	}
	w.s.Release(w.held[g]...)
	w.held[g], _, _ = w.s.HoldSnapshot(id)
	return nil
}

// load reads a replica as Raft does at its start.
func (w *workload) load(g int) (p plain, err error) {
	id := idOf(g)
	w.held[g], p.snapshot, _ = w.s.HoldSnapshot(id)
	rs, _ := w.s.ReadRaftState(id.ShardID, id.ReplicaID, p.snapshot)
	p.state = rs.State
	p.bodies = map[uint64][]byte{}
	for _, b := range w.held[g] {
		record, err := w.s.Read(b, nil)
		if err != nil {
			return p, err
		}
		p.bodies[b.Index], _ = Content(record)
	}
	p.entries, _, err = w.s.IterateEntries(nil, 0, id.ShardID, id.ReplicaID, p.snapshot+1, rs.FirstIndex+rs.EntryCount, math.MaxUint64)
	return p, err
}

// resume opens fs. It returns an error unless each replica is as before or after the last call, with no reference too many.
func resume(fs storage.FS, want span, rnd *rand.Rand) (*workload, error) {
	s, err := openOn(fs)
	if err != nil {
		return nil, err
	}
	w := &workload{s: s, rnd: rnd}
	err = w.compare(want)
	if err != nil {
		_ = s.Close()
	}
	return w, err
}

func (w *workload) compare(want span) error {
	for _, err := range w.s.Verify() {
		if err != nil {
			return err
		}
	}
	references := 0
	for g := range groups {
		p, err := w.load(g)
		if err != nil {
			return fmt.Errorf("Verify has missed: %s", err.Error())
		}
		if got := p.text(); got != want[0][g].text() && got != want[1][g].text() {
			return fmt.Errorf("group %d has\n%s\nwant\n%s\nor\n%s", g, got, want[0][g].text(), want[1][g].text())
		}
		if c := p.state.Commit; c < p.snapshot || c > min(p.last(), want[1][g].state.Commit) {
			return fmt.Errorf("group %d has committed %d: %s", g, c, p.text())
		}
		w.span[0][g] = p
		w.span[1][g] = p
		references += len(w.s.group(idOf(g).ShardID, idOf(g).ReplicaID).entries) + 2*len(p.bodies)
	}
	if live := w.s.Stats().Live; live != int64(references) {
		return fmt.Errorf("%d references, want %d", live, references)
	}
	return nil
}
