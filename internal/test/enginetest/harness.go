package enginetest

import (
	"bytes"
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// TB is the part of testing.TB that the cases use. Fatalf must not return.
type TB interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Cleanup(func())
}

// Harness is one engine under test. Its storage outlives its Close.
type Harness struct {
	// Open opens the engine. The first call starts with empty storage. Later calls use the
	// storage that the previous engine left when it was closed.
	Open func() (logapi.Engine, error)

	// Snapshot makes the engine take a snapshot of an open replica. It returns when a reopen
	// would start from that snapshot. It is nil if the engine cannot take one on request, and
	// the cases then run without.
	Snapshot func(replica uint64) error

	// Follower returns a log of the open replica on a node that does not lead it. It is nil if
	// the engine has no such nodes.
	Follower func(replica uint64) (logapi.Log, error)

	// Held counts the commands that the engine holds for an open replica because of
	// Bodies.Keep. It is nil if the engine cannot count them.
	Held func(replica uint64) int

	// LateLead says that Open may return before the machine leads. The cases then wait for
	// Lead(true) before they propose.
	LateLead bool

	MaxCommand int           // length of the largest command to try; default 4 MiB
	Patience   time.Duration // how long a case waits before it fails; default testenv.Limit
}

// Case is one test of the suite.
type Case struct {
	Name string
	Run  func(tb TB, h Harness)
}

// Run runs every case as a subtest of t, each with its own harness. open may call
// t.Parallel.
func Run(t *testing.T, open func(t *testing.T) Harness) {
	for _, c := range Cases() {
		t.Run(c.Name, func(t *testing.T) { c.Run(t, open(t)) })
	}
}

// rig is a harness that one case uses.
type rig struct {
	TB
	Harness
	engine logapi.Engine
}

func newRig(tb TB, h Harness) *rig {
	h.MaxCommand = cmp.Or(h.MaxCommand, 4<<20)
	h.Patience = cmp.Or(h.Patience, testenv.Limit)
	r := &rig{TB: tb, Harness: h}
	r.start()
	tb.Cleanup(func() {
		if err := r.engine.Close(); err != nil {
			tb.Errorf("Engine.Close at the end: %v", err)
		}
	})
	return r
}

// start opens the engine.
func (r *rig) start() {
	r.Helper()
	e, err := r.Harness.Open()
	if err != nil {
		r.Fatalf("open the engine: %v", err)
	}
	r.engine = e
}

// stop closes the engine.
func (r *rig) stop() {
	r.Helper()
	if err := r.engine.Close(); err != nil {
		r.Fatalf("Engine.Close: %v", err)
	}
}

// subject is one open replica and the machine it feeds.
type subject struct {
	*rig
	replica uint64
	log     logapi.Log
	m       *Machine
}

// open opens replica with a new machine and waits until it leads.
func (r *rig) open(replica uint64) *subject {
	r.Helper()
	m := NewMachine()
	ctx, cancel := context.WithTimeout(context.Background(), r.Patience)
	defer cancel()
	l, err := r.engine.Open(ctx, replica, m)
	if err != nil {
		r.Fatalf("open replica %d: %v", replica, err)
	}
	if !r.LateLead && !m.Leading() {
		r.Fatalf("replica %d: Open returned before Lead(true)", replica)
	}
	if !m.AwaitLead(r.Patience) {
		r.Fatalf("replica %d: no Lead(true) within %v", replica, r.Patience)
	}
	return &subject{rig: r, replica: replica, log: l, m: m}
}

// close closes the log. After that the machine reports every call as a problem.
func (s *subject) close() {
	s.Helper()
	if err := s.log.Close(); err != nil {
		s.Fatalf("Log.Close: %v", err)
	}
	s.m.forbid()
	s.sound()
}

// restart closes the log and the engine and opens both again. The new machine must have the
// same state as the old one, and its bodies must be readable.
func (s *subject) restart() *subject {
	s.Helper()
	s.close()
	s.stop()
	s.start()
	n := s.open(s.replica)
	n.sameAs(s.m)
	return n
}

// snapshot makes the engine take a snapshot, if the harness supports that.
func (s *subject) snapshot() {
	s.Helper()
	if s.Snapshot == nil {
		return
	}
	if err := s.Harness.Snapshot(s.replica); err != nil {
		s.Fatalf("snapshot of replica %d: %v", s.replica, err)
	}
}

// sound fails if the machine received a call that the interface forbids.
func (s *subject) sound() {
	s.Helper()
	for _, p := range s.m.Problems() {
		s.Errorf("replica %d: %s", s.replica, p)
	}
}

// sameAs fails unless the machine has exactly the same state as o, and its bodies are readable.
func (s *subject) sameAs(o *Machine) {
	s.Helper()
	if diff := s.m.Diff(o); diff != "" {
		s.Fatalf("replica %d after recovery: %s", s.replica, diff)
	}
	s.readable()
}

// readable fails if a body that the machine keeps cannot be read or has changed.
func (s *subject) readable() {
	s.Helper()
	prefix := []byte("prefix")
	for i, b := range s.m.Bodies() {
		size := b.Size
		if i%2 == 1 {
			size = 0 // unknown to the caller
		}
		got, err := s.log.Read(b.Ref, size, prefix[:len(prefix):len(prefix)])
		if err != nil {
			s.Fatalf("replica %d: read of command %d, %d bytes: %v", s.replica, b.Ordinal, b.Size, err)
		}
		if !bytes.HasPrefix(got, prefix) {
			s.Fatalf("replica %d: Read of command %d lost what dst held", s.replica, b.Ordinal)
		}
		got = got[len(prefix):]
		if len(got) != b.Size || digest(got) != b.Sum {
			s.Fatalf("replica %d: command %d reads as %d other bytes, was %d", s.replica, b.Ordinal, len(got), b.Size)
		}
	}
}
