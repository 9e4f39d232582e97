package brokertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Browse returns the messages that a queue holds.
func Browse(b *bourse.Broker, queue string) (held []*bourse.Browsed, err error) {
	for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
		if err != nil {
			return nil, err
		}
		held = append(held, m)
	}
	return held, nil
}

// References returns an error unless the log of b counts exactly the references that the queues hold. The log learns of changes only at
// the end of each batch. A broker may still be moving messages by itself, so References retries for up to testenv.Limit.
func References(b *bourse.Broker) error {
	for until := time.Now().Add(testenv.Limit); ; runtime.Gosched() {
		s, held := inspect.Stats(inspect.OrPanic, b), 0
		for _, q := range s.Queues {
			held += q.Ready + q.Unacked + q.Delayed + q.Dying - q.Transient
		}
		if s.Storage.References == int64(held) {
			return nil
		}
		if time.Now().After(until) {
			return fmt.Errorf("the log counts %d references, the queues hold %d messages", s.Storage.References, held)
		}
	}
}

// Recover recovers a local log without a broker and returns the resulting state. It returns an error unless the log counts exactly the
// references that the queues hold, plus those of an unfinished purge. It panics if the state breaks an invariant.
func Recover(dir string, opts bourse.LocalOptions) (*machine.Machine, error) {
	return RecoverEach(dir, opts, func(*logapi.Entry, *machine.Machine) {})
}

// RecoverEach is Recover, and calls applied with each command that it replays, and with the state after it.
func RecoverEach(dir string, opts bourse.LocalOptions, applied func(*logapi.Entry, *machine.Machine)) (*machine.Machine, error) {
	e, err := bourse.NewLocalEngine(dir, opts)
	if err != nil {
		return nil, err
	}
	m := &bareMachine{m: machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{})), applied: applied}
	_, err = e.Open(ctx, 1, m)
	if err == nil {
		err = m.check(e)
	}
	return m.m, errors.Join(err, e.Close())
}

// bareMachine applies commands and nothing else.
type bareMachine struct {
	applied func(*logapi.Entry, *machine.Machine)

	mu sync.Mutex // guards m while the engine is open, because the engine may take a checkpoint
	m  *machine.Machine
}

func (b *bareMachine) check(e bourse.Engine) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.m.Check()
	held := b.m.PendingFrees()
	for _, q := range b.m.Order {
		held += q.Size() + len(q.HeldSteps())
		q.RecordRefs(func(logapi.Ref) { held++ })
	}
	counts, ok := e.(interface{ Stats() bourse.StorageStats })
	if !ok {
		return errors.New("the engine does not say what it counts")
	}
	if live := counts.Stats().References; live != int64(held) {
		return fmt.Errorf("the log counts %d references, the queues hold %d messages", live, held)
	}
	return nil
}

// Apply implements logapi.Machine.
func (b *bareMachine) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range entries {
		res, out := b.m.Apply(entries[i].Ref, entries[i].Cmd, nil)
		entries[i].Answer = res.Answer
		b.applied(&entries[i], b.m)
		if res.Kept > 0 {
			bodies.Keep(entries[i].Ref, res.Kept)
		}
		for _, e := range out {
			if e.Kind == machine.EffectFree {
				bodies.Free(e.Ref)
			}
		}
	}
}

// Lead implements logapi.Machine.
func (b *bareMachine) Lead(bool) {}

// Snapshot implements logapi.Machine.
func (b *bareMachine) Snapshot() (io.WriterTo, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return snapshot{b.m.View()}, nil
}

type snapshot struct{ view *machine.View }

func (s snapshot) WriteTo(w io.Writer) (n int64, err error) {
	err = s.view.Write(func(piece []byte) error {
		k, err := w.Write(piece)
		n += int64(k)
		return err
	})
	return n, err
}

// Restore implements logapi.Machine.
func (b *bareMachine) Restore(bodies logapi.Bodies, r io.Reader) error {
	all, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m, err := machine.DecodeMachine(all, func(ref logapi.Ref) { bodies.Keep(ref, 1) })
	if err == nil {
		b.m = m
	}
	return err
}

// Watched is an engine with one log that remembers the machine of that log.
type Watched struct {
	bourse.Engine
	Machine logapi.Machine // set by Open
}

// Open implements bourse.Engine.
func (w *Watched) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	w.Machine = m
	return w.Engine.Open(ctx, logNumber, m)
}

// State returns a copy of the machine's current state.
func (w *Watched) State() (*machine.Machine, error) {
	snapshot, err := w.Machine.Snapshot()
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	if _, err := snapshot.WriteTo(&b); err != nil {
		return nil, err
	}
	return machine.DecodeMachine(b.Bytes(), func(logapi.Ref) {})
}
