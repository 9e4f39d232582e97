package transport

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
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// Transport carries hellos and Raft messages between the nodes. It uses the frames of Dragonboat's own transport, see frame.go, so nodes
// with either transport form a cluster.
//
// Dragonboat's transport learns that a node has restarted only when a write to the old connection fails. Two followers do not write to each
// other until there is an election, so the message that gets lost is a vote. After that, Dragonboat sends nothing to the node for about
// half a second. This transport watches each connection, and replaces a closed one before the next message.
type Transport struct {
	env    Env
	start  uint64          // peers.Hello.Start
	ctx    context.Context // ends with Close, and all connections with it
	cancel context.CancelFunc

	opened  sync.Once
	openErr error
	closed  chansync.Once

	// Create sets the two handlers. They may be called only once attached is true.
	messages raftio.MessageHandler
	chunks   raftio.ChunkHandler
	attached atomic.Bool

	serving sync.WaitGroup            // all goroutines of the transport
	warned  atomic.Pointer[time.Time] // when Warn has last logged

	members                  remoteSet
	sightings                sightings
	sockets                  sockets
	book                     addressBook
	handshaking, established connLimit // incoming connections before their handshake is done, and after it
	relays                   relayLimit
	tls                      tlsState
	refusals                 refusalProblems
	elider                   elider
	injections               injections
}

// New returns a transport that neither listens nor dials yet. The caller must call Close.
func New(env Env) *Transport {
	t := &Transport{env: env, start: randid.New() | 1}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.relink()
	t.loadAddresses()
	return t
}

const (
	netTimeout   = 10 * time.Second // for a handshake, and for each piece of a frame that is written
	keepAlive    = 10 * time.Second
	warnInterval = 10 * time.Second // between two log records about one sender
)

// Open makes the node listen, ping the other members and answer them. Dragonboat need not be running: until Start, Raft messages are
// dropped. Later calls return the result of the first.
func (t *Transport) Open() error {
	t.opened.Do(func() {
		t.openErr = t.listen()
		if t.openErr != nil {
			return
		}
		t.serving.Go(t.expireRefusals)     // until Close, which waits for it
		t.serving.Go(t.saveMovedAddresses) // likewise
		t.members.mu.Lock()
		defer t.members.mu.Unlock()
		t.members.pinging = true
		t.startPings(slices.Collect(maps.Values(t.remotes())))
	})
	return t.openErr
}

// Create implements config.TransportFactory.
func (t *Transport) Create(_ config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	t.messages = messages
	t.chunks = chunks
	return t
}

// Validate implements config.TransportFactory. Dragonboat calls it for each message, so it must be cheap.
func (t *Transport) Validate(address string) bool { return address != "" }

// Name implements raftio.ITransport.
func (t *Transport) Name() string { return "bourse" }

// Start implements raftio.ITransport. From now on Raft messages go to the handlers of Create. After an error Dragonboat calls Close.
func (t *Transport) Start() error {
	t.attached.Store(true)
	return t.Open()
}

// Close implements raftio.ITransport. It may be called more than once, but not during Open.
func (t *Transport) Close() error {
	t.closed.Do(func() {
		t.Disconnect()
		t.serving.Wait()
		t.injections.close()
	})
	return nil
}

// Disconnect ends all connections for good, and waits for nothing. To the other nodes it looks as if the process had ended.
func (t *Transport) Disconnect() {
	t.stopListening()   // first, so that a member whose connection ends finds the port closed
	t.members.mu.Lock() // so that no ping starts after the wait of Close has begun
	t.cancel()
	t.members.mu.Unlock()
}

// Warn logs a warning, at most once per warnInterval. It is for events that other processes can cause at will.
func (t *Transport) Warn(text string, args ...any) {
	now, last := time.Now(), t.warned.Load()
	if (last == nil || now.Sub(*last) >= warnInterval) && t.warned.CompareAndSwap(last, &now) {
		t.env.Logger.Warn(text, args...)
	}
}

// closeWith closes a connection when ctx ends. The returned function closes it earlier.
func closeWith(ctx context.Context, raw net.Conn) (drop func()) {
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	return func() { stop(); _ = raw.Close() }
}
