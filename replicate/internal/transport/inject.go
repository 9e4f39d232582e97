package transport

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Inject passes Raft messages to Dragonboat as if another node had sent them. The transport must be attached. After Close the messages are
// dropped, because Dragonboat frees its engine once it has closed the transport, and its handler then panics.
func (t *Transport) Inject(all []pb.Message) {
	if !t.injections.begin() {
		return
	}
	defer t.injections.running.Done()
	t.messages(pb.MessageBatch{DeploymentId: t.env.DeploymentID, BinVer: raftio.TransportBinVersion, Requests: all})
}

// injections tracks the calls of Inject, which run on goroutines that the transport does not own.
type injections struct {
	mu      sync.Mutex // no other lock is taken under it
	closed  bool
	running sync.WaitGroup
}

// begin counts a call as running. It reports false after close.
func (in *injections) begin() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return false
	}
	in.running.Add(1)
	return true
}

// close refuses further calls, and waits for those that are running.
func (in *injections) close() {
	in.mu.Lock()
	in.closed = true
	in.mu.Unlock()
	in.running.Wait()
}
