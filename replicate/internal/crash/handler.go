package crash

import (
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/guard"
)

// brokerTimeout is how long a failed node waits for the broker to end its calls, which usually takes no time.
const brokerTimeout = time.Second

// Handler is told of each error after which a node cannot go on. Its methods may be called concurrently.
type Handler struct {
	Logger *slog.Logger
	Disk   *diskhealth.Meter // holds the failure, for the node and for its broker

	// OnFailure is Config.OnFailure, and may be nil.
	OnFailure func(error)

	// Isolate cuts the node off from the others, and ends its proposals. Close then releases what it can.
	Isolate func()
	Close   func()
}

// Fail makes the node fail. It returns at once, so the caller may hold any lock.
func (h *Handler) Fail(cause error) {
	failure := fmt.Errorf("%w: the node has failed: %w", bourse.ErrStorage, cause)
	if brokerStopped, first := h.Disk.Fail(failure); first {
		h.Logger.Error("this node has failed, and takes no further part in its cluster; restart the process", "err", cause)
		go h.stop(failure, brokerStopped) // It ends when the node is closed. Node.Close waits for that too.
	}
}

func (h *Handler) stop(failure error, brokerStopped <-chan struct{}) {
	h.Isolate()
	// If OnFailure closed the broker first, the calls that are waiting would get ErrClosed.
	select {
	case <-brokerStopped:
	case <-time.After(brokerTimeout):
	}
	if h.OnFailure != nil {
		go func() { // It ends with the program's function. Nothing waits for it, since that function may wait for Close.
			_ = guard.Guard{Log: h.Logger}.Call("Config.OnFailure", "", "", func() { h.OnFailure(failure) }) // a panic is logged
		}()
	}
	h.Close()
}

// Abandon is Fail for a goroutine that runs Dragonboat's code, which answers every error with a panic. It ends that goroutine, and so
// never returns. Dragonboat then cannot be closed.
//
// Blocking for ever would not do, since the deferred calls have to release their locks. Dragonboat holds one for the whole process while it
// completes a snapshot, and the broker waits for that of a replica.
func (h *Handler) Abandon(cause error) {
	h.Fail(cause)
	h.Disk.Abandon()
	runtime.Goexit()
}
