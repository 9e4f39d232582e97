package replica

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// A guest that writes a backup has one host make the Cut, and reads that in pieces.

const (
	cutPieceBytes     = 1 << 20
	farRecordingBytes = 32 << 20 // of one group; the recording is one answer
	// cutIdle is how long a host keeps a cut about which it hears nothing, since the guest may have died. A guest reports in between.
	cutIdle = time.Minute
)

// keptCut is a Cut at a host.
type keptCut struct {
	used atomic.Bool // since the last check

	mu    sync.Mutex // guards below; taken before Replica.mu
	cut   *Cut       // nil: it was released
	state []byte     // the encoded View, once that is asked for
}

// cutRequest is the argument of all questions about a cut.
type cutRequest struct {
	ID     uint64
	Offset int
	Refs   []engine.Ref
}

// ErrCutLost says that the host of a FarCut has stopped, or no longer stores the group.
var ErrCutLost = errtext.Errorf("%w: a node that the backup reads from has stopped, or its replica has moved; retry, and pause moves for "+
	"a long backup", engine.ErrNoQuorum)

var askCut = newQuestion("cut", func(r *Replica, _ context.Context, q cutRequest) (index uint64, _ error) {
	log, _ := r.Log.(engine.Pinner) // the guest has checked its own log
	budget := new(atomic.Int64)
	budget.Store(farRecordingBytes)
	cut, err := r.Cut(log, budget)
	if err != nil {
		return 0, err
	}
	k := &keptCut{cut: cut}
	r.keptCuts.Store(q.ID, k)
	var check func()
	check = func() {
		if k.used.Swap(false) {
			r.env.Clock.AfterFunc(cutIdle, check)
		} else {
			r.releaseCut(q.ID)
		}
	}
	r.env.Clock.AfterFunc(cutIdle, check)
	return cut.Index(), nil
})

func (r *Replica) releaseCut(id any) {
	found, _ := r.keptCuts.LoadAndDelete(id)
	if k, ok := found.(*keptCut); ok {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.cut.Stop()
		k.cut.Release()
		k.cut = nil
		k.state = nil
	}
}

// releaseCuts is for a replica that closes.
func (r *Replica) releaseCuts() {
	for id := range r.keptCuts.Range {
		r.releaseCut(id)
	}
}

func aboutCut[R any](name string, run func(*keptCut, cutRequest) (R, error)) question[cutRequest, R] {
	return newQuestion(name, func(r *Replica, _ context.Context, q cutRequest) (result R, _ error) {
		found, _ := r.keptCuts.Load(q.ID)
		k, ok := found.(*keptCut)
		if !ok {
			return result, ErrCutLost
		}
		k.used.Store(true)
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.cut == nil {
			return result, ErrCutLost
		}
		return run(k, q)
	})
}

type recording struct {
	Later    []engine.Entry
	Complete bool
}

var (
	askRecorded = aboutCut("cut.recorded", func(k *keptCut, _ cutRequest) (int, error) { return k.cut.Recorded(), nil })

	askRecording = aboutCut("cut.stop", func(k *keptCut, _ cutRequest) (r recording, _ error) {
		r.Later, r.Complete = k.cut.Stop()
		return r, nil
	})

	// askCutState returns the state from an offset on, and nothing at its end.
	askCutState = aboutCut("cut.state", func(k *keptCut, q cutRequest) ([]byte, error) {
		if k.cut.View != nil {
			var state bytes.Buffer
			_, _ = k.cut.View.WriteTo(&state) // it cannot fail
			k.state = state.Bytes()
			k.cut.View = nil
		}
		rest := k.state[min(max(q.Offset, 0), len(k.state)):]
		if len(rest) == 0 {
			k.state = nil
		}
		return rest[:min(len(rest), cutPieceBytes)], nil
	})

	// askCutCommands returns the first of some commands, and as many others as fit a piece and can be read.
	askCutCommands = aboutCut("cut.read", func(k *keptCut, q cutRequest) (all [][]byte, _ error) {
		size := 0
		for _, ref := range q.Refs {
			cmd, err := k.cut.Read(ref, nil)
			if err != nil && all == nil {
				return nil, err
			}
			if err != nil || size >= cutPieceBytes {
				break
			}
			all = append(all, cmd)
			size = size + len(cmd)
		}
		return all, nil
	})

	askReleaseCut = newQuestion("cut.release", func(r *Replica, _ context.Context, q cutRequest) (none, error) {
		r.releaseCut(q.ID)
		return none{}, nil
	})
)

// FarCut is a Cut of a guest's group at one host. Its methods are for one goroutine, and fail with ErrCutLost if that host is gone.
type FarCut struct {
	replica *Replica
	host    engine.Host
	id      uint64
	over    atomic.Bool

	refs  []engine.Ref // of the machine, ascending
	ahead [][]byte     // the commands from refs[first] on
	first int
}

// FarCut chooses the host. The error is ErrCutLost if the replica is no guest any more. The caller must call Release.
func (r *Replica) FarCut(ctx context.Context) (*FarCut, error) {
	log, _ := r.Log.(engine.Asker) // only such a log calls Visit
	host, err := log.Host(ctx)
	return &FarCut{replica: r, host: host, id: RandomID()}, orCutLost(err)
}

func orCutLost(err error) error {
	if errors.Is(err, engine.ErrMoved) {
		return ErrCutLost
	}
	return err
}

func askFar[R any](ctx context.Context, c *FarCut, q question[cutRequest, R], request cutRequest) (R, error) {
	request.ID = c.id
	result, err := q.askHost(ctx, c.replica, c.host, request)
	return result, orCutLost(err)
}

// CatchUp returns when the host has applied all that was committed before the call.
func (c *FarCut) CatchUp(ctx context.Context) error { return orCutLost(c.host.CatchUp(ctx)) }

// Cut is Replica.Cut, and returns the index of the cut. The host keeps it until Release, or until ctx ends.
func (c *FarCut) Cut(ctx context.Context) (uint64, error) {
	var report func()
	report = func() {
		if _, err := c.Recorded(ctx); err == nil && !c.over.Load() {
			c.replica.env.Clock.AfterFunc(cutIdle/4, report)
		}
	}
	c.replica.env.Clock.AfterFunc(cutIdle/4, report)
	return askFar(ctx, c, askCut, cutRequest{})
}

// Recorded is Cut.Recorded. It may be called at any time.
func (c *FarCut) Recorded(ctx context.Context) (int, error) {
	return askFar(ctx, c, askRecorded, cutRequest{})
}

// Stop is Cut.Stop.
func (c *FarCut) Stop(ctx context.Context) (later []engine.Entry, complete bool, _ error) {
	r, err := askFar(ctx, c, askRecording, cutRequest{})
	return r.Later, r.Complete, err
}

// Machine returns the state at the cut.
func (c *FarCut) Machine(ctx context.Context) (*machine.Machine, error) {
	var state []byte
	for more := true; more; {
		piece, err := askFar(ctx, c, askCutState, cutRequest{Offset: len(state)})
		if err != nil {
			return nil, err
		}
		state = append(state, piece...)
		more = len(piece) > 0
	}
	m, err := machine.ReadMachine(wire.NewReader(state), func(ref engine.Ref) { c.refs = append(c.refs, ref) })
	slices.Sort(c.refs)
	c.refs = slices.Compact(c.refs)
	return m, err
}

// Read appends a command of the machine to dst. It reads ahead, since a backup goes by ascending refs.
func (c *FarCut) Read(ctx context.Context, ref engine.Ref, dst []byte) ([]byte, error) {
	const mostAhead = 4096
	at, known := slices.BinarySearch(c.refs, ref)
	if known && at >= c.first && at < c.first+len(c.ahead) {
		return append(dst, c.ahead[at-c.first]...), nil
	}
	refs := []engine.Ref{ref}
	if known {
		refs = c.refs[at:min(at+mostAhead, len(c.refs))]
	}
	all, err := askFar(ctx, c, askCutCommands, cutRequest{Refs: refs})
	if err == nil && len(all) == 0 {
		err = ErrCutLost
	}
	if err != nil {
		return dst, err
	}
	if known {
		c.ahead = all
		c.first = at
	}
	return append(dst, all[0]...), nil
}

// Release lets the host discard the cut. It waits briefly, since the host does that by itself later.
func (c *FarCut) Release() {
	c.over.Store(true)
	ctx, cancel := context.WithCancel(c.replica.env.Over)
	defer cancel()
	defer c.replica.env.Clock.AfterFunc(glanceLimit, cancel)()
	_, _ = askFar(ctx, c, askReleaseCut, cutRequest{})
}
