package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// Node is the member of a cluster in this process. It is a bourse.Engine with one Raft group for each log that the broker opens.
type Node struct {
	cfg        Config
	host       *dragonboat.NodeHost
	transport  *transport
	store      *raftlog.Store // nil: the directory has the log store of the library
	self       owner
	cache      blockCache
	unverified bool // Start has not read all of the log

	stop chan struct{} // closed by Close, to end spread, scrub and running calls of Open
	// These are host.Propose, leaderOf, transferTo, cfg.replica and storedAt. Tests replace them.
	propose  func(*client.Session, []byte, time.Duration) (*dragonboat.RequestState, error)
	leader   func(shard uint64) (leader, term uint64, known bool, err error)
	transfer func(shard, to uint64) error
	settings func(shard uint64) config.Config
	stored   func(shard uint64) (before, last uint64)

	hosting  atomic.Bool // see running
	entry    entry
	space    space
	failover failover
	health   health
	features features

	changes   changes
	departure departure
	placing   placing
	passages  passages

	transfers  transfers
	compaction compaction

	sleep  suspends
	shared atomic.Bool // by Share

	leaveOnce sync.Once
	leaving   atomic.Bool    // by HandOver
	pause     atomic.Int64   // rounds until spread takes groups again
	spreading sync.WaitGroup // spread and scrub

	closeOnce chansync.Once
	closeErr  error

	mu         sync.Mutex // guards below; leaf
	logs       map[uint64]*shardLog
	guests     map[uint64]*shardLog  // open, and not in logs since they have no replica
	dormant    map[uint64]*shardLog  // open before the Raft host ran, and not in logs yet
	admissions map[uint64]*admission // by node, the last one
	opens      sync.WaitGroup        // running calls of Open and admit; none starts once closed is true
	closed     bool
}

var _ bourse.Engine = (*Node)(nil)

// dirs are the directories that nodes of this process have open. If a directory were opened twice, the library might
// panic or do worse.
var dirs struct {
	sync.Mutex
	open map[string]bool
}

// claimDir notes that a node opens dir. It returns false if a node of this process has it open already.
func claimDir(dir string) bool {
	dirs.Lock()
	defer dirs.Unlock()
	for open := range dirs.open {
		if open == dir || same(open, dir) { // a directory can have two paths: because of a mount, or in a file system that ignores case
			return false
		}
	}
	if dirs.open == nil {
		dirs.open = map[string]bool{}
	}
	dirs.open[dir] = true
	return true
}

// realPath returns dir without symbolic links, as far as it exists. The library opens files by their paths long after
// the start. By then the working directory may have changed, and a link may lead elsewhere.
func realPath(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	real, err := filepath.EvalSymlinks(dir)
	if above := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && above != dir {
		above, err = realPath(above)
		return filepath.Join(above, filepath.Base(dir)), err
	}
	return real, err
}

func unclaimDir(dir string) {
	dirs.Lock()
	defer dirs.Unlock()
	delete(dirs.open, dir)
}

// Start starts or restarts this node. It waits at most one second for unresponsive members, and does not wait for a quorum.
// If the host name in RaftAddress does not resolve to this machine yet, Start succeeds, and the node retries in the background.
//
// A node whose directory is empty, corrupt or an old copy starts too, but does not vote. It forms a new cluster with other empty nodes, or
// rejoins the existing one automatically. Until then calls on its broker block, and its log and its problems give the reason.
//
// The directory of a node that was removed is refused with ErrRemoved.
//
// The error is a *bourse.InvalidError for a bad Config, and a *net.OpError if the node cannot listen. All other errors match ErrDirInUse,
// ErrForeignDir or ErrStorage. ErrDamaged is such an error, and names the file and the offset. Start returns it only for a corrupt
// node that may not rejoin: with Config.NoRejoin or Config.KeepDamaged, or with fewer than three members.
func Start(cfg Config) (*Node, error) { return startWith(cfg, Config.nodeHost, cfg.seams.Log) }

// startWith is Start with the settings of the Raft host that host returns, and with those of the log. Tests change the node in prepare.
func startWith(cfg Config, host func(Config) config.NodeHostConfig, log raftlog.Options, prepare ...func(*Node)) (*Node, error) {
	if cfg.Groups == 0 {
		prepare = append(slices.Clip(prepare), func(n *Node) { n.placing.moreGroups = true })
	}
	cfg, err := cfg.complete()
	if err != nil {
		return nil, fmt.Errorf("replicate: %w", err)
	}
	defer logging.Flush(cfg.Logger)
	n, err := startNode(cfg, host, log, prepare)
	if errors.Is(err, errReplaced) { // which the directory says by now
		n, err = startNode(cfg, host, log, prepare)
	}
	return n, withRemedy(err, cfg.joins())
}

var errReplaced = fmt.Errorf("%w: the cluster has replaced this node, and it cannot note that in its directory", bourse.ErrStorage)

func startNode(cfg Config, host func(Config) config.NodeHostConfig, log raftlog.Options, prepare []func(*Node)) (*Node, error) {
	cfg, file, err := cfg.located()
	if err != nil {
		return nil, fmt.Errorf("replicate: start %s in %s: %w", cfg.nodeName(), cfg.Dir, err)
	}
	n := &Node{cfg: cfg, stop: make(chan struct{}), logs: map[uint64]*shardLog{}}
	n.dormant = map[uint64]*shardLog{}
	n.admissions = map[uint64]*admission{}
	n.guests = map[uint64]*shardLog{}
	n.placing.wake = make(chan struct{}, 1)
	n.sleep.open()
	log = n.prepareSpace(cfg.MinFreeDisk, log)
	n.transport = &transport{cfg: cfg, node: n}
	n.propose = n.proposeAtHost
	n.leader = n.leaderOf
	n.transfer = n.transferTo
	n.settings = n.cfg.replica
	n.stored = n.storedAt
	n.entry.prepare(cfg, host(cfg), log)
	n.changes.prepare(cfg)
	n.departure.removed = make(chan struct{})
	n.departure.done = make(chan struct{})
	n.transport.resume(file)
	installHooks(n)
	for _, change := range prepare {
		change(n)
	}
	if err := n.start(); err != nil {
		n.release()
		unclaimDir(cfg.Dir)
		return nil, fmt.Errorf("replicate: start node %d in %s: %w", cfg.NodeID, cfg.Dir, err)
	}
	for _, watch := range []func(){n.spread, n.watchSpace, n.watchLeaders, n.watchHealth, n.watchFeatures, n.watchRoster, n.watchMembers} {
		n.spreading.Go(watch) // until Close, which waits for it
	}
	return n, nil
}

func (n *Node) start() error {
	if err := n.checkRemoved(); err != nil {
		return err
	}
	var c contents
	defer c.close()
	err := adoptDir(n.cfg.Dir)
	if err == nil || errors.Is(err, ErrDamaged) {
		if err := n.loadFeatures(); err != nil {
			return err
		}
	}
	if err == nil {
		c, err = n.openContents()
	}
	if err != nil && !(errors.Is(err, ErrDamaged) && n.mendsDamage()) {
		return err
	}
	return n.enter(&c, err)
}

// release gives up what the Raft host does not own.
func (n *Node) release() {
	_ = n.transport.Close()
	n.transport.roster.file.close()
	n.entry.blank.close()
	n.entry.unlock()
}

// startHost starts the Raft library, which takes over the contents of the directory. After an error they are closed.
func (n *Node) startHost(c contents) (err error) {
	defer func() {
		if err != nil {
			c.close()
		}
	}()
	hc := n.entry.host
	n.store = c.store
	n.self = c.self
	n.unverified = c.unverified
	if n.store != nil {
		hc.Expert.LogDBFactory = n.store
		if hc.Expert.FS == nil { // the library's own log store accepts only the default
			hc.Expert.FS = libraryFiles
		}
	}
	if hc.Expert.TransportFactory != nil { // tests have that of the library too
		hc.Expert.TransportFactory = n.transport
	}
	if err := n.nameMembers(&hc); err != nil {
		return err
	}
	n.entry.unlock() // the library takes the same lock
	bridge(n.cfg.Logger)
	defer func() {
		if p := recover(); p != nil {
			err = started(fmt.Errorf("raft library: %v", p))
		}
	}()
	hc.RaftEventListener = listener{n}
	host, err := dragonboat.NewNodeHost(hc)
	if err != nil {
		return started(err)
	}
	if host == nil { // the library recovers from some of its own panics, and then returns neither a host nor an error
		return started(errors.New("raft library: the host did not start"))
	}
	n.host = host
	n.hosting.Store(true)
	close(n.entry.hosted)
	if n.store != nil {
		n.spreading.Go(n.scrub) // until Close, which waits for it
	}
	return nil
}

func (n *Node) proposeAtHost(s *client.Session, cmd []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
	if !n.running() || s == nil {
		return nil, dragonboat.ErrShardNotReady
	}
	return n.host.Propose(s, cmd, timeout)
}

// running reports whether the Raft library has started. Until then host and store are not set; from then on they are fixed.
func (n *Node) running() bool { return n.hosting.Load() }

// logOf returns the open log of a group, or nil.
func (n *Node) logOf(shard uint64) *shardLog {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.logs[shard]
}

// listener receives changes of leaders from the library, on a goroutine that all groups share.
type listener struct{ n *Node }

func (l listener) LeaderUpdated(info raftio.LeaderInfo) {
	log := l.n.logOf(info.ShardID)
	if log == nil {
		return
	}
	log.changes.Add(1)
	log.mu.Lock()
	log.hint = hint{info.Term, l.n.nodeOf(info.LeaderID)}
	log.reign.end()
	log.mu.Unlock()
	log.poke()
	if hook := l.n.cfg.seams.Elected; hook != nil && info.LeaderID != 0 {
		hook(info.ShardID, info.Term, l.n.nodeOf(info.LeaderID))
	}
	if t := l.n.transport; t != nil { // tests have none
		t.roster.poke()
	}
}

// Placement implements bourse.Engine.
func (n *Node) Placement() bourse.Placement { return bourse.ShardPerQueue }

// Open implements bourse.Engine. It starts this node's replica of the group numbered shard, and returns when m is restored from the
// newest snapshot of the node. The log after the snapshot is applied once its commit index is
// known, which may require a quorum. Lead(true) tells m that it has caught up and that this node accepts proposals.
//
// While the node waits to form a cluster or to rejoin, Open returns at once, with a log that knows no leader. Its replica starts later.
func (n *Node) Open(ctx context.Context, shard uint64, m bourse.Machine) (bourse.Log, error) {
	l, err := n.open(ctx, shard, m)
	if err != nil {
		return nil, fmt.Errorf("replicate: open shard %d: %w", shard, err)
	}
	return l, nil
}

func (n *Node) open(ctx context.Context, shard uint64, m bourse.Machine) (*shardLog, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if shard == 0 {
		return nil, &bourse.InvalidError{Field: "shard", Reason: "must not be 0"}
	}
	l, into := newShardLog(n, shard, m), n.logs
	stores, err := false, error(nil)
	if !n.running() {
		into = n.dormant
		l.dormant = n.entry.hosted
	} else {
		stores, err = n.prepareLog(l)
		if err != nil {
			return nil, err
		} else if !stores {
			into = n.guests
		}
	}
	l.tending.Lock()
	defer l.tending.Unlock()
	n.mu.Lock()
	switch {
	case n.closed:
		n.mu.Unlock()
		return nil, bourse.ErrClosed
	case n.logs[shard] != nil, n.guests[shard] != nil, n.dormant[shard] != nil:
		n.mu.Unlock()
		return nil, errors.New("it is already open")
	}
	into[shard] = l // before the start, so that listener misses no leader
	n.opens.Add(1)
	n.mu.Unlock()
	defer n.opens.Done()
	if stores {
		if err := n.attach(ctx, l); err != nil {
			l.replica.detach()
			n.forget(l)
			return nil, err
		}
	}
	go l.run() // until Close, which waits for it
	l.poke()
	n.placing.due.Store(true)
	signal(n.changes.wake) // a new group waits for its seats, or spares wait to be added to it
	signal(n.placing.wake)
	return l, nil
}

// keepBodiesInLog must be called when the node is running, and before the log is in Node.logs.
func (l *shardLog) keepBodiesInLog() {
	if n := l.node; n.store != nil {
		l.replica.setBodies(&logBodies{store: n.store, id: raftio.GetNodeInfo(l.shard, n.replicaID(l.shard)), cache: &n.cache, node: n})
	}
}

// attach gives a log its replica.
func (n *Node) attach(ctx context.Context, l *shardLog) error {
	if err := n.startReplica(ctx, l); err != nil {
		return err
	}
	if l.session == nil {
		l.session = n.host.GetNoOPSession(l.shard)
	}
	if r, err := n.host.GetLogReader(l.shard); err == nil { // once, since it waits while other replicas start
		n.mu.Lock()
		l.reader = r
		n.mu.Unlock()
	}
	return nil
}

// started reports whether the log has a replica that attach is done with.
func (l *shardLog) started() bool {
	l.node.mu.Lock()
	defer l.node.mu.Unlock()
	return l.reader != nil
}

// wakeUp starts the replica of a log that was opened before the Raft host ran. Its machine gets the directory's data, if any, as a
// follower gets a leader's.
func (l *shardLog) wakeUp() {
	n := l.node
	l.tending.Lock()
	defer l.tending.Unlock()
	stores, err := n.prepareLog(l)
	if stores {
		l.refile(n.dormant, n.logs)
		err = n.attach(context.Background(), l)
	} else {
		l.refile(n.dormant, n.guests)
	}
	signal(n.placing.wake)
	if err != nil && !errors.Is(err, bourse.ErrClosed) {
		n.entry.exit(fmt.Errorf("replicate: open shard %d: %w", l.shard, err))
	}
	l.dormant = nil
}

// startReplica starts the Raft replica and waits until its snapshot is restored.
func (n *Node) startReplica(ctx context.Context, l *shardLog) error {
	factory := func(uint64, uint64) sm.IConcurrentStateMachine { return l.replica }
	result, settings := make(chan error, 1), n.settings(l.shard)
	if n.placed() {
		settings.HeartbeatRTT = sparseHeartbeatRTT
	}
	members, join, nonVoting := n.beginning(l.shard)
	settings.ReplicaID = n.replicaID(l.shard)
	settings.IsNonVoting = nonVoting
	for {
		go func() { // ends when the replica is ready or stopped; waited for below
			result <- n.host.StartConcurrentReplica(members, join, factory, settings)
		}()
		var err error
		select {
		case err = <-result:
		case <-ctx.Done():
			return n.abandon(l, result, ctx.Err())
		case <-n.stop:
			return n.abandon(l, result, bourse.ErrClosed)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, dragonboat.ErrShardAlreadyExist) {
			return n.opened(err)
		}
		// The library has not finished closing the previous replica.
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		case <-n.stop:
			return bourse.ErrClosed
		}
	}
}

// abandon stops a replica that may still be starting.
func (n *Node) abandon(l *shardLog, result <-chan error, why error) error {
	for {
		_ = n.host.StopShard(l.shard) // an error means that there is no replica yet
		select {
		case err := <-result:
			if err == nil {
				_ = n.host.StopShard(l.shard)
				l.awaitClosed()
			}
			return why
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// stopped stops the replica of a log that has ended.
func (n *Node) stopped(l *shardLog) error {
	l.tending.Lock()
	defer l.tending.Unlock()
	n.mu.Lock()
	guest := n.guests[l.shard] == l
	mine := guest || n.logs[l.shard] == l || n.dormant[l.shard] == l
	n.mu.Unlock()
	if !mine {
		return nil // closed before
	}
	if guest || l.session == nil || n.departure.draining.Load() { // it has no replica, or that votes until it is removed
		n.forget(l)
		return nil
	}
	err := n.host.StopShard(l.shard)
	if err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) && !errors.Is(err, dragonboat.ErrClosed) {
		return fmt.Errorf("replicate: close shard %d: %w", l.shard, err)
	}
	l.awaitClosed()
	n.forget(l)
	return nil
}

// awaitClosed waits until the library has closed the replica. It gives up after ten seconds, since by then the replica
// must be stuck in a snapshot. A later Open waits for it again.
func (l *shardLog) awaitClosed() {
	select {
	case <-l.replica.closed:
	case <-time.After(10 * time.Second):
	}
}

func (n *Node) forget(l *shardLog) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, logs := range []map[uint64]*shardLog{n.logs, n.guests, n.dormant} {
		if logs[l.shard] == l {
			delete(logs, l.shard)
		}
	}
}

// Close implements bourse.Engine. It closes the logs, hands over the groups that this node leads, and releases
// RaftAddress.
func (n *Node) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.close() })
	return n.closeErr
}

func (n *Node) close() (err error) {
	if n.departure.draining.Load() {
		n.awaitRemoval()
	}
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	close(n.stop)
	n.opens.Wait()
	n.HandOver()
	n.spreading.Wait()
	n.mu.Lock()
	logs := slices.AppendSeq(slices.Collect(maps.Values(n.logs)), maps.Values(n.dormant))
	logs = slices.AppendSeq(logs, maps.Values(n.guests))
	n.mu.Unlock()
	errs := make([]error, len(logs)+1)
	var wg sync.WaitGroup
	for i, l := range logs {
		wg.Go(func() { errs[i] = l.Close() }) // ends with the log; waited for below
	}
	wg.Wait()
	func() {
		defer func() {
			if p := recover(); p != nil {
				errs[len(logs)] = fmt.Errorf("replicate: close: %w: %v", bourse.ErrStorage, p)
			}
		}()
		if n.running() {
			n.host.Close()
		}
	}()
	n.release()
	unclaimDir(n.cfg.Dir)
	logging.Flush(n.cfg.Logger)
	return errors.Join(errs...)
}

// Leader returns the NodeID of the node that leads an open group, as far as this node knows. 0: it knows none.
func (n *Node) Leader(shard uint64) uint64 {
	if l := n.anyLog(shard); l != nil && l.guest.on.Load() {
		return l.guest.visit.Load().state().leader
	}
	leader, _, known, err := n.leaderOf(shard)
	if err != nil || !known {
		return 0
	}
	return leader
}

// MoveLeader requests a transfer of the leadership of a Raft group (see QueueStats.Shard) to member. It must be called on the group's
// current leader. The request may have no effect: check with Leader, and retry if necessary. Unless Config.KeepLeaders is set, leader
// balancing may move the leadership again later.
func (n *Node) MoveLeader(shard, member uint64) error {
	if err := n.transferTo(shard, member); err != nil {
		return fmt.Errorf("replicate: move the leader of shard %d to %d: %w", shard, member, err)
	}
	return nil
}

// timeout is how long an attempt to send a batch waits for a result.
func (n *Node) timeout() time.Duration { return max(2*time.Second, 4*n.cfg.election()) }

// patience is how long batches whose epoch is over wait for the next epoch.
func (n *Node) patience() time.Duration { return max(2*time.Second, 10*n.cfg.election()) }
