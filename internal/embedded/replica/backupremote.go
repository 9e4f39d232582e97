package replica

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// A node that writes a backup may be only a proxy for a Raft group. It then asks one host to make the Cut, and reads it in chunks. The
// host's side is a servedCut, and the proxy's side is a RemoteCut.
//
// A cut pins its bodies, so it outlives the replica if that moves to another node. The move never waits for it. Once the replica is gone
// the cut alone takes that disk space, so it is then given up if the backup is stuck.

const (
	cutChunkBytes        = 1 << 20
	remoteRecordingBytes = 32 << 20 // for one group; the whole recording is sent as one reply
	// cutIdleTimeout is how long a host keeps a cut that is not used, since the proxy may have died. A live proxy calls more often.
	cutIdleTimeout = time.Minute
)

// servedCut is a Cut that a host keeps for a proxy.
type servedCut struct {
	role replicastate.Role // of the replica when the cut was made; fixed
	used atomic.Bool       // the proxy has called since the last check for cutIdleTimeout

	mu    sync.Mutex // guards the fields below; taken before the replica lock
	cut   *Cut       // nil once it is released
	state []byte     // the encoded View, while the proxy reads it
}

// cutRequest is the argument of all host calls about a cut.
type cutRequest struct {
	ID     uint64
	Offset int
	Refs   []logapi.Ref
	Stuck  bool // the writer of the backup has been blocked for a long time
}

// recording has the results of Cut.Stop.
type recording struct {
	Later    []logapi.Entry
	Complete bool
}

// ErrCutLost says that the host of a RemoteCut has stopped, or that a cut was given up.
var ErrCutLost = errtext.Errorf("%w: a node that the backup reads from has stopped, or has freed a replica that moved while the backup's "+
	"writer was blocked; retry", engine.ErrNoQuorum)

func backupsOf(r *Replica) *Backups { return &r.Backups }

var (
	callCut         = newHostCall("cut", backupsOf, (*Backups).serveCut)
	callCutState    = newCutCall("cut.state", (*servedCut).readState)
	callCutCommands = newCutCall("cut.read", (*servedCut).readCommands)
	callCutRecorded = newCutCall("cut.recorded", func(s *servedCut, _ cutRequest) (int, error) { return s.cut.Recorded(), nil })
	callCutStop     = newCutCall("cut.stop", func(s *servedCut, _ cutRequest) (r recording, _ error) {
		r.Later, r.Complete = s.cut.Stop()
		return r, nil
	})
	callCutRelease = newHostCall("cut.release", backupsOf, func(b *Backups, _ context.Context, q cutRequest) (none, error) {
		b.release(q.ID)
		return none{}, nil
	})
)

// AnswerPinned implements logapi.Sharer: it serves the calls about a cut that exists, whatever the role of the replica is now.
func (r *Replica) AnswerPinned(ctx context.Context, request []byte) ([]byte, error) {
	in := wire.NewReader(request)
	name := in.String()
	serve, known := hostCallHandlers[name]
	if !known || !strings.HasPrefix(name, callCut.name+".") {
		return nil, logapi.ErrMoved
	}
	return serve(r, ctx, in.Rest()), nil
}

// newCutCall registers a host call that runs f, under servedCut.mu, on the cut that the request names.
func newCutCall[R any](name string, f func(*servedCut, cutRequest) (R, error)) hostCall[*Backups, cutRequest, R] {
	return newHostCall(name, backupsOf, func(b *Backups, _ context.Context, q cutRequest) (result R, _ error) {
		found, _ := b.served.Load(q.ID)
		s, ok := found.(*servedCut)
		if !ok {
			return result, ErrCutLost
		}
		if !q.Stuck || b.state.Role() == s.role {
			s.used.Store(true)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.cut == nil {
			return result, ErrCutLost
		}
		return f(s, q)
	})
}

// serveCut makes a cut for a proxy, and returns its log index.
func (b *Backups) serveCut(_ context.Context, q cutRequest) (index uint64, _ error) {
	budget := new(atomic.Int64)
	budget.Store(remoteRecordingBytes)
	role := b.state.Role()
	cut, err := b.Cut(budget)
	if err != nil {
		return 0, err
	}
	s := &servedCut{role: role, cut: cut}
	b.served.Store(q.ID, s)
	var checkIdle func()
	checkIdle = func() {
		if s.used.Swap(false) {
			b.env.Clock.AfterFunc(cutIdleTimeout, checkIdle)
		} else {
			b.release(q.ID)
		}
	}
	b.env.Clock.AfterFunc(cutIdleTimeout, checkIdle)
	return cut.Index(), nil
}

// release discards the served cut with an ID, if it still exists.
func (b *Backups) release(id any) {
	found, _ := b.served.LoadAndDelete(id)
	if s, ok := found.(*servedCut); ok {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.cut.Stop()
		s.cut.Release()
		s.cut = nil
		s.state = nil
	}
}

// releaseAll discards all served cuts, because the replica closes.
func (b *Backups) releaseAll() {
	for id := range b.served.Range {
		b.release(id)
	}
}

// readState returns a chunk of the encoded state, from q.Offset on. At the end it returns nothing.
func (s *servedCut) readState(q cutRequest) ([]byte, error) {
	if s.cut.View != nil {
		var state bytes.Buffer
		_, _ = s.cut.View.WriteTo(&state) // it cannot fail
		s.state = state.Bytes()
		s.cut.View = nil
	}
	rest := s.state[min(max(q.Offset, 0), len(s.state)):]
	if len(rest) == 0 {
		s.state = nil
	}
	return rest[:min(len(rest), cutChunkBytes)], nil
}

// readCommands returns the command at the first of q.Refs, and the following ones as long as they can be read and fit into a chunk.
func (s *servedCut) readCommands(q cutRequest) (all [][]byte, _ error) {
	size := 0
	for _, ref := range q.Refs {
		cmd, err := s.cut.Read(ref, nil)
		if err != nil && all == nil {
			return nil, err
		}
		if err != nil || size >= cutChunkBytes {
			break
		}
		all = append(all, cmd)
		size += len(cmd)
	}
	return all, nil
}

// RemoteCut is a Cut that a proxy reads from one host. Its methods are for one goroutine, and fail with ErrCutLost if that host is gone.
type RemoteCut struct {
	env      *Env
	host     logapi.Host
	id       uint64
	stuck    func() bool
	released atomic.Bool

	refs      []logapi.Ref // all that the machine refers to, ascending
	readAhead [][]byte     // the commands from refs[first] on
	first     int
}

// RemoteCut chooses the host. stuck reports whether the writer of the backup has been blocked for a long time. The error is ErrCutLost if
// the replica is no proxy any more. The caller must call Release.
func (b *Backups) RemoteCut(ctx context.Context, stuck func() bool) (*RemoteCut, error) {
	host, err := b.log.Hosts.Host(ctx)
	return &RemoteCut{env: b.env, host: host, id: brokerenv.RandomID(), stuck: stuck}, orCutLost(err)
}

func orCutLost(err error) error {
	if errors.Is(err, logapi.ErrMoved) {
		return ErrCutLost
	}
	return err
}

// sendCutCall runs a call at the host of c.
func sendCutCall[R any](ctx context.Context, c *RemoteCut, call hostCall[*Backups, cutRequest, R], request cutRequest) (R, error) {
	request.ID = c.id
	request.Stuck = c.stuck()
	result, err := call.send(ctx, c.env, c.host, request)
	return result, orCutLost(err)
}

// CatchUp returns when the host has applied all commands that were committed before the call.
func (c *RemoteCut) CatchUp(ctx context.Context) error { return orCutLost(c.host.CatchUp(ctx)) }

// Cut calls Backups.Cut at the host, and returns the log index of the cut. The host keeps the cut until Release, or until some time after
// ctx has ended.
func (c *RemoteCut) Cut(ctx context.Context) (uint64, error) {
	var keepAlive func()
	keepAlive = func() {
		if _, err := c.Recorded(ctx); err == nil && !c.released.Load() {
			c.env.Clock.AfterFunc(cutIdleTimeout/4, keepAlive)
		}
	}
	c.env.Clock.AfterFunc(cutIdleTimeout/4, keepAlive)
	return sendCutCall(ctx, c, callCut, cutRequest{})
}

// Recorded calls Cut.Recorded at the host. Unlike the other methods, it may be called at any time.
func (c *RemoteCut) Recorded(ctx context.Context) (int, error) {
	return sendCutCall(ctx, c, callCutRecorded, cutRequest{})
}

// Stop calls Cut.Stop at the host.
func (c *RemoteCut) Stop(ctx context.Context) (recorded []logapi.Entry, complete bool, _ error) {
	r, err := sendCutCall(ctx, c, callCutStop, cutRequest{})
	return r.Later, r.Complete, err
}

// Machine returns the state at the cut.
func (c *RemoteCut) Machine(ctx context.Context) (*machine.Machine, error) {
	var state []byte
	for more := true; more; {
		chunk, err := sendCutCall(ctx, c, callCutState, cutRequest{Offset: len(state)})
		if err != nil {
			return nil, err
		}
		state = append(state, chunk...)
		more = len(chunk) > 0
	}
	m, err := machine.ReadMachine(wire.NewReader(state), func(ref logapi.Ref) { c.refs = append(c.refs, ref) })
	slices.Sort(c.refs)
	c.refs = slices.Compact(c.refs)
	return m, err
}

// Read appends a command that the machine refers to. It reads ahead, since a backup reads the commands in ascending order.
func (c *RemoteCut) Read(ctx context.Context, ref logapi.Ref, dst []byte) ([]byte, error) {
	const maxReadAhead = 4096
	at, known := slices.BinarySearch(c.refs, ref)
	if known && at >= c.first && at < c.first+len(c.readAhead) {
		return append(dst, c.readAhead[at-c.first]...), nil
	}
	refs := []logapi.Ref{ref}
	if known {
		refs = c.refs[at:min(at+maxReadAhead, len(c.refs))]
	}
	all, err := sendCutCall(ctx, c, callCutCommands, cutRequest{Refs: refs})
	if err == nil && len(all) == 0 {
		err = ErrCutLost
	}
	if err != nil {
		return dst, err
	}
	if known {
		c.readAhead = all
		c.first = at
	}
	return append(dst, all[0]...), nil
}

// Release lets the host discard the cut. It waits only briefly, since the host discards an unused cut by itself.
func (c *RemoteCut) Release() {
	c.released.Store(true)
	ctx, cancel := context.WithCancel(c.env.Running)
	defer cancel()
	defer c.env.Clock.AfterFunc(hostCallTimeout, cancel)()
	_, _ = sendCutCall(ctx, c, callCutRelease, cutRequest{})
}
