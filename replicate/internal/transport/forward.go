package transport

import (
	"runtime"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/chans"
)

const (
	maxForwardBytes = 64 << 20    // in the queue for one member
	forwardIdle     = time.Minute // after this time without a message the connection is closed
)

// forwardQueue has the messages of Forward for one member.
type forwardQueue struct {
	filled chan struct{} // signalled by put, received by forwardLoop; capacity 1

	mu       sync.Mutex // guards below; leaf
	messages []pb.Message
	bytes    int
}

func (q *forwardQueue) put(m pb.Message) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	size := m.SizeUpperLimit()
	if q.bytes+size > maxForwardBytes {
		return false
	}
	q.messages = append(q.messages, m)
	q.bytes += size
	chans.Notify(q.filled)
	return true
}

func (q *forwardQueue) take() []pb.Message {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.messages
	q.messages = nil
	q.bytes = 0
	return all
}

// Forward sends a Raft message that does not come from Dragonboat, on a connection of its own. It never blocks, and returns false if the
// receiver is no member or its queue is full. The messages for one member keep their order, but any of them may be lost.
func (t *Transport) Forward(m pb.Message) bool {
	r := t.remotes()[t.env.Cluster.NodeOf(m.To)]
	return r != nil && r.forwards.put(m)
}

// forwardLoop sends the messages of Forward to a member, until it is removed or the transport closes.
func (t *Transport) forwardLoop(r *remote) {
	s := &sender{t: t, ctx: r.ctx, to: r}
	defer s.Close()
	idle := time.NewTimer(forwardIdle)
	defer idle.Stop()
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-idle.C:
			s.Close()
		case <-r.forwards.filled:
			runtime.Gosched() // The other logs of a round are about to send too, and one frame is cheaper than many.
			if all := r.forwards.take(); len(all) > 0 {
				batch := pb.MessageBatch{DeploymentId: t.env.DeploymentID, BinVer: raftio.TransportBinVersion, Requests: all}
				_ = s.SendMessageBatch(batch) // it never fails
			}
			idle.Reset(forwardIdle)
		}
	}
}
