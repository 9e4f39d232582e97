package enginetest

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
)

// Cases returns the cases of the suite.
func Cases() []Case {
	return []Case{
		{"Order", order},
		{"ConcurrentProposers", concurrentProposers},
		{"Durability", durability},
		{"ManySmall", manySmall},
		{"Large", large},
		{"ReadKept", readKept},
		{"ReadAfterRestart", readAfterRestart},
		{"ReadAfterSnapshot", readAfterSnapshot},
		{"Free", free},
		{"CloseDrains", closeDrains},
		{"EngineClose", engineClose},
		{"OpenTwice", openTwice},
		{"Reopen", reopen},
		{"SnapshotAndTail", snapshotAndTail},
		{"SnapshotUnderLoad", snapshotUnderLoad},
		{"Shards", replicas},
		{"CancelledOpen", cancelledOpen},
		{"Lead", lead},
		{"NotLeader", notLeader},
	}
}

// ids returns the id of a command. The upper half is the proposer, the lower half is the proposer's own count.
func ids(proposer, n int) uint64 { return uint64(proposer+1)<<32 | uint64(n+1) }

// inOrder fails unless the machine has every command exactly once, and those of each proposer
// in the order of its calls.
func inOrder(s *subject) {
	s.Helper()
	last := map[uint64]uint64{}
	for i, l := range s.m.Lines() {
		p, n := l.ID>>32, l.ID&(1<<32-1)
		if n <= last[p] {
			s.Fatalf("replica %d: command %d is number %d of proposer %d, after its number %d", s.replica, i+1, n, p, last[p])
		}
		last[p] = n
	}
}

// count fails unless the machine holds n commands, and holds them in order.
func count(s *subject, n int) {
	s.Helper()
	inOrder(s)
	if got := s.m.Count(); got != n {
		s.Fatalf("replica %d: the machine has %d commands, proposed were %d", s.replica, got, n)
	}
}

// Proposals of one goroutine are applied, and done, in the order of the calls.
func order(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	const n = 2000
	for i := range n {
		cs.must(command(opPlain, ids(0, i), 20+i%50))
	}
	cs.settle()
	count(s, n)
	for i, c := range cs.finished() {
		if c.id != ids(0, i) {
			s.Fatalf("Done %d is that of another proposal", i+1)
		}
	}
	s.close()
}

// propose starts proposers that make n proposals each, and returns when all are made.
func propose(cs *calls, proposers, n int, next func(p, i int) ([]byte, bool)) {
	var wg sync.WaitGroup
	errs := make([]error, proposers)
	for p := range proposers {
		wg.Go(func() { // ends after n proposals; waited for below
			for i := 0; i < n && errs[p] == nil; i++ {
				_, errs[p] = cs.propose(next(p, i))
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		cs.s.Fatalf("Propose: %v", err)
	}
}

// proposeMeanwhile makes n proposals on another goroutine, and stops early if one is refused. It then closes the result.
func proposeMeanwhile(cs *calls, n int, next func(i int) ([]byte, bool)) <-chan struct{} {
	made := make(chan struct{})
	go func() { // ends after its proposals; the caller waits for made
		defer close(made)
		for i := range n {
			if _, err := cs.propose(next(i)); err != nil {
				return
			}
		}
	}()
	return made
}

// With concurrent proposers, Done is called once for each proposal, in log order, and with the machine's answer.
func concurrentProposers(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	const proposers, n = 8, 250
	propose(cs, proposers, n, func(p, i int) ([]byte, bool) {
		return command(opPlain, ids(p, i), 30+p*i%400), true
	})
	cs.settle()
	count(s, proposers*n)
	s.close()
}

// Durable and non-durable proposals share one order, and both survive an orderly restart. A
// non-durable proposal is done even if no durable one follows it.
func durability(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	const proposers, n = 4, 100
	propose(cs, proposers, n, func(p, i int) ([]byte, bool) {
		return command(opKeep, ids(p, i), 100), (p+i)%3 == 0
	})
	cs.settle()
	propose(cs, 1, 10, func(_, i int) ([]byte, bool) {
		return command(opKeep, ids(proposers, i), 100), false
	})
	cs.settle()
	count(s, proposers*n+10)
	s.readable()
	s = s.restart()
	s.close()
}

// Many small commands are proposed faster than any device can sync.
func manySmall(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	const proposers, n = 4, 5000
	propose(cs, proposers, n, func(p, i int) ([]byte, bool) { return command(opPlain, ids(p, i), 0), i%2 == 0 })
	cs.settle()
	count(s, proposers*n)
	s.close()
}

// Large commands among small ones keep order and content.
func large(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	sizes := []int{1 << 20, 0, 1<<20 + 1, 64 << 10, 64<<10 - 1, 64<<10 + 1, 100, s.MaxCommand, 200, s.MaxCommand - 1, 0, 0}
	for i, size := range sizes {
		cs.must(command(opKeep, ids(0, i), size))
	}
	cs.settle()
	count(s, len(sizes))
	for i, b := range s.m.Bodies() {
		if b.Size != max(sizes[i], opHead) {
			s.Fatalf("command %d arrived with %d bytes, proposed were %d", i+1, b.Size, sizes[i])
		}
	}
	s.readable()
	s = s.restart()
	s.close()
}

// keepSome proposes n commands. The machine keeps every third of them and does not keep the others.
func keepSome(cs *calls, proposer, n int) {
	propose(cs, 1, n, func(_, i int) ([]byte, bool) {
		return Command(ids(proposer, i), 50+i*37%3000, i%3 == 0), true
	})
	cs.settle()
}

// Kept commands read back unchanged. This also holds after many other commands went through the
// log's buffers, and while more of them do.
func readKept(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	keepSome(cs, 0, 100)
	s.readable()
	keepSome(cs, 1, 2000)
	s.readable()
	done := proposeMeanwhile(cs, 1000, func(i int) ([]byte, bool) { return command(opKeep, ids(2, i), 500), false })
	s.readable()
	<-done
	cs.settle()
	s.readable()
	s.close()
}

// Kept commands read back unchanged after one restart and after a second one.
func readAfterRestart(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	keepSome(newCalls(s), 0, 300)
	s = s.restart()
	keepSome(newCalls(s), 1, 300)
	s.readable()
	s = s.restart()
	s.close()
}

// Kept commands read back unchanged after the log before the snapshot has been deleted.
func readAfterSnapshot(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	keepSome(newCalls(s), 0, 300)
	s.snapshot()
	s.readable()
	s = s.restart()
	keepSome(newCalls(s), 1, 300)
	s.snapshot()
	keepSome(newCalls(s), 2, 30)
	s = s.restart()
	s.snapshot()
	s = s.restart()
	s.close()
}

// The engine deletes a freed command after some time. It does not delete a command that still
// has a reference, nor the neighbours of a freed command.
func free(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	const n = 60
	for i := range n {
		op := byte(opKeep)
		if i%2 == 1 {
			op = opTwice
		}
		cs.must(command(op, ids(0, i), 200+i))
	}
	cs.settle()
	for i := range n / 2 {
		cs.must(freeing(ids(1, i), uint64(i+1)))
	}
	cs.settle()
	s.readable()
	held := func() {
		s.Helper()
		if s.Held == nil {
			return
		}
		if got, want := s.Harness.Held(s.replica), len(s.m.Bodies()); got != want {
			s.Fatalf("the engine holds %d commands, the machine keeps %d", got, want)
		}
	}
	s.snapshot()
	held()
	s = s.restart()
	held()
	cs = newCalls(s)
	for i, b := range s.m.Bodies() {
		for j := range b.Refs {
			cs.must(freeing(ids(2, i*2+j), b.Ordinal))
		}
	}
	cs.settle()
	s.snapshot()
	held()
	s = s.restart()
	held()
	if n := len(s.m.Bodies()); n != 0 {
		s.Fatalf("%d commands are kept after all were freed", n)
	}
	s.close()
}

// Close is called while proposals are made. Accepted proposals are done before Close returns, and
// the others are refused with ErrClosed. Every proposal that was done without an error is in the log.
func closeDrains(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	cs := newCalls(s)
	const proposers = 6
	var wg sync.WaitGroup
	var once sync.Once
	flowing := make(chan struct{}) // closed when a proposer has made some proposals
	closed := make(chan struct{})  // closed when Close has returned
	errs := make([]error, proposers)
	for p := range proposers {
		wg.Go(func() { // ends at the first refusal, or soon after Close; waited for below
			for i, late := 0, 0; late < 10; i++ {
				select {
				case <-closed:
					late++
				default:
				}
				if _, err := cs.propose(command(opPlain, ids(p, i), 100), i%2 == 0); err != nil {
					errs[p] = err
					return
				}
				if i == 50 {
					once.Do(func() { close(flowing) })
				}
			}
		})
	}
	<-flowing
	s.Helper()
	if err := s.log.Close(); err != nil {
		s.Fatalf("Log.Close: %v", err)
	}
	s.m.forbid()
	close(closed)
	_, before := cs.progress()
	wg.Wait()
	for p, err := range errs {
		if !errors.Is(err, engine.ErrClosed) {
			s.Errorf("proposer %d was refused with %v", p, err)
		}
	}
	open, after := cs.progress()
	if open > 0 {
		s.Fatalf("Close returned with %d proposals not done", open)
	}
	if after != before {
		s.Fatalf("%d proposals were done after Close returned", after-before)
	}
	cs.check(true)
	if _, err := cs.propose(command(opPlain, ids(proposers, 0), 0), true); !errors.Is(err, engine.ErrClosed) {
		s.Fatalf("Propose after Close: %v", err)
	}
	if err := s.log.Close(); err != nil && !errors.Is(err, engine.ErrClosed) {
		s.Fatalf("second Log.Close: %v", err)
	}
	// A refused command is not in the log, so the machine holds exactly the confirmed commands.
	count(s, cs.confirmed())
	old := s.m
	s.stop()
	s.start()
	s = s.open(1)
	s.sameAs(old)
	s.close()
}

// Engine.Close closes the logs and ends the engine. It may be called again.
func engineClose(tb TB, h Harness) {
	r := newRig(tb, h)
	a, b := r.open(1), r.open(2)
	ca, cb := newCalls(a), newCalls(b)
	for i := range 100 {
		ca.must(command(opPlain, ids(0, i), 100))
		cb.must(command(opPlain, ids(0, i), 100))
	}
	r.stop()
	for _, s := range []*subject{a, b} {
		s.m.forbid()
		if _, err := newCalls(s).propose(command(opPlain, 1, 0), true); !errors.Is(err, engine.ErrClosed) {
			r.Fatalf("Propose after Engine.Close: %v", err)
		}
	}
	for _, cs := range []*calls{ca, cb} {
		if open, _ := cs.progress(); open > 0 {
			r.Fatalf("Engine.Close returned with %d proposals not done", open)
		}
		cs.check(true)
	}
	r.stop()
	ctx, cancel := context.WithTimeout(context.Background(), r.Patience)
	defer cancel()
	if _, err := r.engine.Open(ctx, 1, NewMachine()); !errors.Is(err, engine.ErrClosed) {
		r.Fatalf("Open after Engine.Close: %v", err)
	}
	r.start()
	for _, old := range []*subject{a, b} {
		s := r.open(old.replica)
		s.sameAs(old.m)
		s.close()
	}
}

// Opening an open replica is an error and does no harm. A closed log can be opened again.
func openTwice(tb TB, h Harness) {
	r := newRig(tb, h)
	s := r.open(1)
	cs := newCalls(s)
	keepSome(cs, 0, 30)
	ctx, cancel := context.WithTimeout(context.Background(), r.Patience)
	defer cancel()
	if l, err := r.engine.Open(ctx, 1, NewMachine()); err == nil {
		_ = l.Close()
		r.Fatalf("a replica was opened twice")
	}
	keepSome(cs, 1, 30)
	s.readable()
	s.close()
	n := r.open(1)
	n.sameAs(s.m)
	n.close()
}

// After each restart the machine has the state from before, and continues from it.
func reopen(tb TB, h Harness) {
	r := newRig(tb, h)
	s := r.open(1)
	s = s.restart() // of an empty log
	total := 0
	for round := range 3 {
		keepSome(newCalls(s), round, 100)
		total += 100
		count(s, total)
		s = s.restart()
	}
	inOrder(s)
	s.close()
}

// Recovery from a snapshot and the log after it gives the same state as recovery from the whole log.
func snapshotAndTail(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	keepSome(newCalls(s), 0, 200)
	s.snapshot()
	keepSome(newCalls(s), 1, 100)
	s = s.restart()
	if restores, applied := s.m.Recovered(); s.Snapshot != nil && (restores == 0 || applied > 100) {
		s.Fatalf("recovery called Restore %d times and applied %d commands, 100 came after the snapshot", restores, applied)
	}
	inOrder(s)
	keepSome(newCalls(s), 2, 100)
	s.snapshot()
	s = s.restart()
	count(s, 400)
	s.close()
}

// A snapshot taken while proposals are made shows the state at one moment, and no proposal is lost.
func snapshotUnderLoad(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	if s.Snapshot == nil {
		return
	}
	cs := newCalls(s)
	for round := range 3 {
		made := proposeMeanwhile(cs, 400, func(i int) ([]byte, bool) { return Command(ids(round, i), 300, i%2 == 0), i%2 == 0 })
		for more := true; more; {
			s.snapshot()
			select {
			case <-made:
				more = false
			default:
			}
		}
		cs.settle()
	}
	count(s, 1200)
	s = s.restart()
	inOrder(s)
	s.close()
}

// Shards have their own order, their own machine and their own bodies.
func replicas(tb TB, h Harness) {
	r := newRig(tb, h)
	var subjects []*subject
	var all []*calls
	for replica := uint64(1); replica <= 3; replica++ {
		s := r.open(replica)
		subjects = append(subjects, s)
		all = append(all, newCalls(s))
	}
	const n = 300
	var made []<-chan struct{}
	for k, cs := range all {
		made = append(made, proposeMeanwhile(cs, n, func(i int) ([]byte, bool) { return command(opKeep, ids(k, i), 100), true }))
	}
	for k, cs := range all {
		<-made[k]
		cs.settle()
		count(subjects[k], n)
		subjects[k].readable()
	}
	// After one replica is closed, the others still work.
	subjects[0].close()
	for i := range 10 {
		all[1].must(command(opPlain, ids(9, i), 0))
	}
	all[1].settle()
	for _, s := range subjects[1:] {
		s.close()
	}
	r.stop()
	r.start()
	for _, old := range subjects {
		s := r.open(old.replica)
		s.sameAs(old.m)
		for _, l := range s.m.Lines() {
			if p := l.ID >> 32; p != old.replica && p != 10 {
				r.Fatalf("replica %d has a command of another", old.replica)
			}
		}
		s.close()
	}
}

// Open with a context that has ended fails and leaves nothing behind.
func cancelledOpen(tb TB, h Harness) {
	r := newRig(tb, h)
	s := r.open(1)
	keepSome(newCalls(s), 0, 30)
	s.close()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	m := NewMachine()
	if l, err := r.engine.Open(ctx, 1, m); err == nil {
		_ = l.Close()
		r.Fatalf("Open with a cancelled context succeeded")
	} else if !errors.Is(err, context.Canceled) {
		r.Fatalf("Open with a cancelled context: %v", err)
	}
	m.forbid()
	n := r.open(1)
	n.sameAs(s.m)
	n.close()
	for _, p := range m.Problems() {
		r.Errorf("after a cancelled Open: %s", p)
	}
}

// Lead(true) is called once, after recovery has applied all its commands and before any new command.
func lead(tb TB, h Harness) {
	r := newRig(tb, h)
	s := r.open(1)
	leads := func(want int) {
		r.Helper()
		if got := s.m.Leads(); !slices.Equal(got, []int{want}) {
			r.Fatalf("Lead(true) came when the machine had %v commands, want [%d]", got, want)
		}
	}
	leads(0)
	keepSome(newCalls(s), 0, 50)
	leads(0)
	s = s.restart()
	leads(50)
	keepSome(newCalls(s), 1, 50)
	s.snapshot()
	keepSome(newCalls(s), 2, 5)
	s = s.restart()
	leads(105)
	s.close()
}

// A node that does not lead refuses proposals, and does not create an order of its own.
func notLeader(tb TB, h Harness) {
	s := newRig(tb, h).open(1)
	if s.Follower == nil {
		return
	}
	cs := newCalls(s)
	keepSome(cs, 0, 10)
	l, err := s.Harness.Follower(1)
	if err != nil {
		s.Fatalf("follower: %v", err)
	}
	refused := newCalls(s)
	c := &call{to: refused, cmd: command(opPlain, ids(1, 0), 0)}
	if err := l.Propose(c); !errors.Is(err, engine.ErrNotLeader) {
		s.Fatalf("Propose at a follower: %v", err)
	}
	keepSome(cs, 2, 10)
	count(s, 20)
	if _, done := refused.progress(); done > 0 {
		s.Fatalf("Done of a proposal that was refused")
	}
	s.close()
}
