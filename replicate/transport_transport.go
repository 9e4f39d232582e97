package replicate

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse/replicate/internal/chansync"
)

// transport carries hellos and Raft messages between the nodes. It uses the frames of the library's own transport, see frame.go, so nodes
// with either one form a cluster.
//
// The library's transport learns that a node has restarted only when a write to the old connection fails. Two followers do not write to
// each other until there is an election. So the vote is the message that gets lost, and after it the library sends nothing to that node
// for about half a second. Here a connection is watched, and one that has ended is replaced before the next message.
type transport struct {
	cfg  Config // fixed, as are node and the fields that prepare sets
	node *Node  // nil during Replace

	prepared, opened sync.Once
	closed           chansync.Once
	openErr          error

	host  config.NodeHostConfig // set by prepare, like the next three
	start uint64                // hello.Start
	over  context.Context       // ends with Close, and all connections with it
	end   context.CancelFunc

	messages raftio.MessageHandler // set by Create; others than the library use them only once attached is true
	chunks   raftio.ChunkHandler
	attached atomic.Bool

	listeners        []net.Listener            // see sockets
	serving          sync.WaitGroup            // all goroutines of the transport
	warned           atomic.Pointer[time.Time] // by warn
	current          membersState
	seeking          seeking
	sockets          sockets
	book             addressBook
	strangers, known crowd
	trust            trust
	peers            peers
	problems         problems
	complaints       complaints
	roster           roster
	catchUps         catchUps
	echoes           echoes
}

const (
	netPatience = 10 * time.Second // for a handshake, and for each piece of a frame that is written
	keepAlive   = 10 * time.Second
	warnPause   = 10 * time.Second // between two log records about one link
)

// prepare sets the fields that follow from cfg. open, Create and Close call it; only the first call has an effect.
func (t *transport) prepare() {
	t.prepared.Do(func() {
		t.host = t.cfg.nodeHost()
		t.start = newStreamID() | 1
		t.catchUps.rtt = t.rtt()
		t.problems.log = t.cfg.Logger
		t.over, t.end = context.WithCancel(context.Background())
		t.relink()
		t.loadAddresses()
	})
}

// open makes the node listen, ping the other members and answer them. It needs no Raft host: until Start, Raft messages are dropped. Later
// calls return the result of the first. The caller calls Close, also after an error.
func (t *transport) open() error {
	t.prepare()
	t.opened.Do(func() {
		t.openErr = t.listen()
		if t.openErr != nil {
			return
		}
		t.serving.Go(t.expireComplaints) // until Close, which waits for it
		t.serving.Go(t.keepAddresses)    // likewise
		t.current.mu.Lock()
		defer t.current.mu.Unlock()
		t.current.linking = true
		t.link(slices.Collect(maps.Values(t.remotes())))
	})
	return t.openErr
}

// Create implements config.TransportFactory.
func (t *transport) Create(_ config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	t.prepare()
	t.messages = messages
	t.chunks = chunks
	return t
}

// Validate implements config.TransportFactory. The library calls it for each message, so it is no regular expression.
func (t *transport) Validate(address string) bool { return address != "" }

// Name implements raftio.ITransport.
func (t *transport) Name() string { return "bourse" }

func (t *transport) rtt() time.Duration { return t.cfg.RTT }

// Start implements raftio.ITransport. From now on Raft messages go to the handlers of Create. After an error the library calls Close.
func (t *transport) Start() error {
	t.attached.Store(true)
	return t.open()
}

// Close implements raftio.ITransport. It may be called more than once, but not during open.
func (t *transport) Close() error {
	t.prepare()
	t.closed.Do(func() {
		t.stopListening()   // first, so that a member whose connection ends finds the port closed
		t.current.mu.Lock() // so that no member is linked after the wait has begun
		t.end()
		t.current.mu.Unlock()
		t.serving.Wait()
	})
	return nil
}

// warn logs something that others can cause at will, unless such a thing was logged lately.
func (t *transport) warn(text string, args ...any) {
	now, last := time.Now(), t.warned.Load()
	if (last == nil || now.Sub(*last) >= warnPause) && t.warned.CompareAndSwap(last, &now) {
		t.cfg.Logger.Warn(text, args...)
	}
}

// closeWith closes a connection when ctx ends. The result closes it earlier.
func closeWith(ctx context.Context, raw net.Conn) (drop func()) {
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	return func() { stop(); _ = raw.Close() }
}
