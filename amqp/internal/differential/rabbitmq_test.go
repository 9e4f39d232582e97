//go:build ci || long

package differential

import (
	"net"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/test/rabbittest"
)

// rabbit is the RabbitMQ that all workers share. It restarts when each worker has either come to a restart or ended.
type rabbit struct {
	node *rabbittest.Node

	mu        sync.Mutex
	workers   int
	waiting   int
	restarted chan struct{} // closed and replaced at each restart
}

// RabbitMQ does not show when its queues have got a policy, have handled a lost socket, or have elected their leaders after a start.
const (
	policyPause  = 100 * time.Millisecond
	restartPause = time.Second
)

func (r *rabbit) dial() (net.Conn, error) { return net.Dial("tcp", r.node.AMQP) }

func (r *rabbit) setPolicy(name, text string) {
	if text == "" {
		r.node.Try("DELETE", "policies/%2F/"+name, "") // there may be none
	} else {
		r.node.Call("PUT", "policies/%2F/"+name, text)
	}
	time.Sleep(policyPause)
}

func (r *rabbit) restart(bool) { <-r.update(0, 1) }

// leave is called by a worker that ends.
func (r *rabbit) leave() { r.update(-1, 0) }

// update changes the two counts, and returns a channel that is closed by the restart which is due now, or else by the next.
func (r *rabbit) update(workers, waiting int) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.workers += workers
	r.waiting += waiting
	next := r.restarted
	if r.waiting == 0 || r.waiting < r.workers {
		return next
	}
	defer close(next)
	r.waiting = 0
	r.restarted = make(chan struct{})
	time.Sleep(restartPause)
	r.node.Control("eval", "rabbit:stop(), rabbit:start().")
	time.Sleep(restartPause)
	return next
}
