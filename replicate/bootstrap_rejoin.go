package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// A node that has lost data must not vote under its old replica id, since it has forgotten what it promised. So another member removes that
// id from each Raft group and adds a new one, which has the lower half of the NodeID and a random upper half. NodeID and address stay.
//
// The metadata group comes first. From then on the old node hears of no new group, even if it is alive. So in later groups the new node can
// have the plain NodeID, and all nodes begin a group with the same members without having to agree on them.

// Replace prepares cfg.Dir for a new node that takes the place of the member cfg.NodeID. After the next Start, that node copies all data
// from the other members. A node does this automatically if its directory is empty, corrupt or stale. Call Replace if Config.NoRejoin is
// set, or to discard data that a node never discards automatically: data from another cluster, or data that conflicts with the majority's.
//
// The old contents of Dir are moved to a subdirectory "replaced+…", which you can delete. They may be the only copy of some confirmed
// messages, and the cluster continues without those. The node's problem text explains how to keep that data instead.
//
// Replace needs a quorum of other members whose brokers are open, and none of them may be in contact with another process that has this
// NodeID. It waits for that until ctx ends, and then returns an error that matches ErrNoQuorum and gives the reason. The member may already
// have been removed from some Raft groups by then, so the old data in Dir can never vote again. Other errors are the same as for Start.
func Replace(ctx context.Context, cfg Config) error {
	if err := replace(ctx, cfg); err != nil {
		return fmt.Errorf("replicate: replace node %d in %s: %w", cfg.NodeID, cfg.Dir, err)
	}
	return nil
}

func replace(ctx context.Context, cfg Config) error {
	cfg, err := cfg.complete()
	if err != nil {
		return err
	}
	defer logging.Flush(cfg.Logger)
	if cfg.joins() {
		return invalid("Join", "needs no Replace: stop the node and empty its Dir, so that it joins as a new node")
	}
	if err := (&transport{cfg: cfg}).checkReplace(); err != nil {
		return err
	}
	cfg, _, err = cfg.located()
	if err != nil {
		return err
	}
	defer unclaimDir(cfg.Dir)
	if err := mkdirNode(cfg.Dir); err != nil {
		return storeError(err)
	}
	lock, err := lockUnused(cfg.Dir)
	if err != nil {
		return started(err)
	}
	defer func() { _ = lock.Close() }()
	t := &transport{cfg: cfg}
	t.roster.file.dir = cfg.Dir
	defer t.roster.file.close()
	before, _, _ := t.roster.file.read() // only its generation counts, which the others remember too
	lost := identity.First(cfg.NodeID, false, false, newStreamID)
	lost.Phase = identity.Lost
	lost.Cause = identity.Corrupt
	lost.Generation = before.Generation
	t.beginRoster(lost)
	defer func() { _ = t.Close() }()
	if err := t.open(); err != nil {
		return started(err)
	}
	if !exists(cfg.Dir, damagedFile) {
		if err := markDamaged(cfg.Dir, "Replace has not succeeded yet"); err != nil {
			return storeError(err)
		}
	}
	a := application{t: t}
	for {
		changed := t.peers.changed()
		stored, status := t.standing()
		if self, record, ok := a.try(ctx, status); ok {
			aside := replacedFolder + fmt.Sprint(self.replica>>32)
			return storeError(renew(cfg.Dir, aside, self, cfg.seams.Log, func() error { return t.roster.file.write(record) }))
		}
		select {
		case <-changed:
		case <-time.After(cfg.election()):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w: %s", bourse.ErrNoQuorum, ctx.Err(), a.obstacle(stored, status))
		}
	}
}

func (t *transport) checkReplace() error {
	c := &t.cfg
	if t.table() != nil {
		return nil
	}
	if len(c.Members) < 3 {
		return invalid("Members", "has fewer than 3 members, so the others are no majority")
	}
	for id := range c.Members {
		if id != c.NodeID && uint32(id) == uint32(c.NodeID) {
			return invalid("Members", "%d and %d have the same lower 32 bits", id, c.NodeID)
		}
	}
	return nil
}

const (
	libraryLock = "LOCK"
	interrupted = "Replace was interrupted"
)

// lockUnused is lockLibrary for a caller that is about to move a node's data. The library's lock file may have been deleted under a running
// node, so the lock of the log must be free too.
func lockUnused(dir string) (io.Closer, error) {
	free, err := storage.Shadow().Lock(filepath.Join(dir, logFolder, logLockFile))
	if errors.Is(err, storage.ErrLocked) {
		return nil, err
	} else if err == nil {
		_ = free.Close()
	}
	return lockLibrary(filepath.Join(dir, libraryLock))
}

// nodeData returns the names of what a node keeps in its directory. Files of others are not among them.
func nodeData(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name := e.Name()
		if name == logFolder || name == libraryFile || strings.HasPrefix(name, "NODEHOST.") || e.IsDir() && couldBeHost(name) {
			names = append(names, name)
		}
	}
	return names, err
}

// renew moves the data of a node to the folder aside, begins a log, and calls commit. Until it has ended, the directory counts as corrupt.
// If it is interrupted, the node is admitted again and the next call does the rest.
func renew(dir, aside string, self owner, opts raftlog.Options, commit func() error) error {
	names, err := nodeData(dir)
	err = cmp.Or(err, markDamaged(dir, interrupted))
	if err != nil {
		return err
	}
	for _, name := range names {
		from, to := filepath.Join(dir, name), filepath.Join(dir, aside, name)
		if exists(to) {
			err = os.RemoveAll(from) // the empty log of an interrupted call
		} else {
			err = cmp.Or(mkdirAll(filepath.Dir(to)), os.Rename(from, to))
		}
		if err != nil {
			return err
		}
	}
	if err := cmp.Or(beginLog(dir, self, opts), os.RemoveAll(filepath.Join(dir, restoredFile))); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	return cmp.Or(os.Remove(filepath.Join(dir, damagedFile)), syncDir(dir))
}

// beginLog gives an empty log its owner.
func beginLog(dir string, self owner, opts raftlog.Options) error {
	store, err := openLog(dir, opts)
	if err != nil {
		return err
	}
	return cmp.Or(store.SetNode(self.encode()), store.Close(), syncDir(dir))
}

// application asks the other members to admit a new replica of this node. One goroutine uses it.
type application struct {
	t *transport
	// replica is the id that is asked for. It is never stored before it is admitted: a copy of the directory would ask for it again.
	replica  uint64
	since    time.Time // when the node became Rejoinable
	rivalled bool      // it has run beside another process with its node id
	retryAt  time.Time
	failed   map[uint64]error
}

// moveGrace is how long a member must have been unreachable before a process at another address takes its place. It may just be restarting.
// A process that has run beside the member is more likely a mistake than its successor, and waits for much longer.
func (a *application) moveGrace() time.Duration {
	if a.rivalled {
		return 120 * a.t.cfg.election()
	}
	return 10 * a.t.cfg.election()
}

// ripe reports whether the members may be asked now.
func (a *application) ripe(s identity.Status) bool {
	now := time.Now()
	if s.State != identity.Rejoinable {
		a.since = time.Time{}
		a.rivalled = a.rivalled || s.State == identity.Displaced
		return false
	}
	a.since = cmp.Or(a.since, now)
	return !now.Before(a.retryAt) && (s.Reached || now.Sub(a.since) >= a.moveGrace())
}

// try returns the owner of the new log and the record of the new directory, if the node was admitted.
//
// One member admits it. The others are asked too, since each answers only when it has applied the change: otherwise it could not elect
// with this node if the first one died now. The last request must succeed, since only it covers all groups that an earlier one has changed.
func (a *application) try(ctx context.Context, s identity.Status) (self owner, record identity.Record, admitted bool) {
	t := a.t
	if !a.ripe(s) {
		return self, record, false
	}
	t.consult(func(rules *identity.Node) { record = rules.Admitted() })
	a.replica = cmp.Or(a.replica, t.cfg.NodeID^newStreamID()>>32<<32)
	a.failed = map[uint64]error{}
	ask := func(id uint64) {
		var err error
		self, err = t.ask(ctx, t.members()[id], owner{node: t.cfg.NodeID, replica: a.replica})
		admitted = err == nil
		if !admitted && ctx.Err() == nil {
			a.failed[id] = err
		}
	}
	var willing uint64
	for _, id := range s.Voters {
		ask(id)
		if admitted {
			willing = id
		}
	}
	if !admitted && willing != 0 {
		ask(willing)
	}
	for _, err := range a.failed {
		if err.Error() == errOvertaken.Error() {
			a.replica = 0
		}
	}
	a.retryAt = time.Now().Add(t.cfg.election())
	return self, record, admitted
}

var errOvertaken = errors.New("a later Replace has taken its place")

// ask sends a frameReplace: the number of the cluster, and self. The answer has the text of an error, and self with its groups.
func (t *transport) ask(ctx context.Context, address string, self owner) (owner, error) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.admitLimit()+netPatience)
	defer cancel()
	l, err := t.connect(ctx, address)
	if err != nil {
		return self, err
	}
	defer l.drop()
	if err := write(l.conn, l.out.encodeBytes(frameReplace, wire.AppendUint64(nil, t.host.DeploymentID), self.encode())); err != nil {
		return self, err
	}
	_, body, err := l.out.read(l.conn)
	if errors.Is(err, io.EOF) {
		err = errors.New("no answer: it runs an earlier release, is of another cluster, or takes the certificate for another node's")
	}
	if err != nil {
		return self, err
	}
	r := wire.NewReader(body)
	if text := r.String(); text != "" {
		return self, errors.New(text)
	}
	self = decodeOwner(&r)
	return self, r.Done()
}

// answer serves a frameReplace, and reports whether that was in order.
func (t *transport) answer(p *peer, body []byte) bool {
	r := wire.NewReader(body)
	cluster, other := r.Uint64(), decodeOwner(&r)
	if r.Done() != nil || cluster != t.host.DeploymentID || !p.is(other.node) || t.nodeOf(other.replica) != other.node ||
		other.node == t.cfg.NodeID || t.node == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(t.over, t.cfg.admitLimit())
	defer cancel()
	t.serving.Go(func() { // ends with the connection. A request that was given up must not undo the next one.
		_, _ = p.conn.Read(make([]byte, 1))
		cancel()
	})
	var text string
	if err := t.node.admit(ctx, &other); err != nil {
		text = err.Error()
	}
	_ = write(p.conn, p.in.encodeBytes(frameReplace, wire.AppendString(nil, text), other.encode()))
	return true
}

func (c Config) admitLimit() time.Duration { return max(20*time.Second, 40*c.election()) }

// admits reports whether this node can replace others. Before Share some member may not know replica ids other than NodeIDs.
func (n *Node) admits() bool { return n.running() && n.shared.Load() }

// vacant returns an error if a member must not be replaced.
func (t *transport) vacant(node uint64) (err error) {
	t.consult(func(rules *identity.Node) {
		if rules.Occupied(node) {
			err = fmt.Errorf("node %d is running at %q, or was not tried there yet", node, t.peers.view(node).address)
		}
	})
	return err
}

// retire notes that the replacement of a member begins. An error of the disk does not stop that: the other members note it too.
func (t *transport) retire(node uint64) {
	_, _ = t.storeRecord(func(rules *identity.Node) (identity.Record, bool) {
		rules.Retire(node)
		return rules.Next(false, uint64(time.Now().UnixMilli()))
	}, nil)
}

// admission is a running call of admit.
type admission struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

// beginAdmission ends an earlier admission of the node. Its applicant may have vanished without closing the connection, and it would put
// that replica in the place of the new one.
func (n *Node) beginAdmission(ctx context.Context, node uint64) (_ context.Context, end func()) {
	a := &admission{ended: make(chan struct{})}
	ctx, a.cancel = context.WithCancel(ctx)
	n.mu.Lock()
	earlier := n.admissions[node]
	n.admissions[node] = a
	n.mu.Unlock()
	if earlier != nil {
		earlier.cancel()
		<-earlier.ended
	}
	return ctx, func() { a.cancel(); close(a.ended) }
}

// admit puts a new replica of a node in the place of the old one, in all groups. It sets other.joined.
func (n *Node) admit(ctx context.Context, other *owner) error {
	n.mu.Lock()
	first := n.logs[1]
	ok := !n.closed && first != nil && n.admits()
	if ok {
		n.opens.Add(1)
		defer n.opens.Done()
	}
	n.mu.Unlock()
	if !ok {
		return errors.New("its broker is not open, or the cluster has not started the feature any_node yet")
	}
	ctx, end := n.beginAdmission(ctx, other.node)
	defer end()
	if err := n.transport.vacant(other.node); err != nil {
		return err
	}
	if n.transport.table() != nil {
		return n.renewMember(ctx, other)
	}
	if err := n.swap(ctx, 1, other); err != nil {
		return err
	}
	if c, ok := first.replica.machine.(engine.Catalogue); ok {
		other.joined = c.Shards()
	}
	for _, l := range n.openLogs() {
		other.joined = append(other.joined, l.shard)
	}
	slices.Sort(other.joined)
	other.joined = slices.Compact(other.joined)
	errs := make([]error, len(other.joined))
	var swaps sync.WaitGroup
	for i, shard := range other.joined {
		swaps.Go(func() { errs[i] = n.swap(ctx, shard, other) })
	}
	swaps.Wait()
	err := cmp.Or(errs...)
	if err == nil {
		n.cfg.Logger.Info("a node was replaced", "node", other.node, "replica", other.replica)
	}
	return err
}

// renewMember is admit in a cluster with a member table. The leader of the metadata group then changes the Raft groups.
func (n *Node) renewMember(ctx context.Context, other *owner) error {
	table, err := n.changeTable(ctx, func(table *membership.Table) (*membership.Table, error) {
		n.transport.retire(other.node) // a majority is there, so the change begins
		return table.Renew(other.node, other.replica)
	})
	if err == nil {
		m, _ := table.Member(other.node)
		*other = ownerIn(m)
	}
	return err
}

// swap is admit for one group. When it returns nil, the replica here has applied all up to the change.
func (n *Node) swap(ctx context.Context, shard uint64, other *owner) error {
	for {
		done, err := n.swapStep(ctx, shard, other)
		if done {
			return nil
		}
		if err == nil {
			continue
		}
		if errors.Is(err, errOvertaken) {
			return err
		}
		select {
		case <-time.After(n.cfg.RTT):
		case <-n.stop:
			return bourse.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("shard %d: %w", shard, err)
		}
	}
}

func (n *Node) swapStep(ctx context.Context, shard uint64, other *owner) (done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout())
	defer cancel()
	m, err := n.host.SyncGetShardMembership(ctx, shard)
	err = cmp.Or(err, ctx.Err())
	if err != nil {
		return false, err
	}
	if _, removed := m.Removed[other.replica]; removed {
		return false, errOvertaken
	}
	if shard == 1 { // a majority is there, so the change begins
		n.transport.retire(other.node)
	}
	for id := range m.Nodes {
		if id == other.replica {
			return true, nil
		} else if n.nodeOf(id) == other.node {
			return false, n.host.SyncRequestDeleteReplica(ctx, shard, id, m.ConfigChangeID)
		}
	}
	return false, n.host.SyncRequestAddReplica(ctx, shard, other.replica, n.libraryAddresses()[other.node], m.ConfigChangeID)
}

// leaderOf is NodeHost.GetLeaderID with the NodeID of the leader.
func (n *Node) leaderOf(shard uint64) (leader, term uint64, known bool, err error) {
	if !n.running() {
		return 0, 0, false, nil
	}
	leader, term, known, err = n.host.GetLeaderID(shard)
	return n.nodeOf(leader), term, known, err
}

// transferTo is NodeHost.RequestLeaderTransfer with a NodeID.
func (n *Node) transferTo(shard, node uint64) error {
	if !n.running() {
		return dragonboat.ErrShardNotReady
	}
	if node == n.cfg.NodeID {
		return n.host.RequestLeaderTransfer(shard, n.replicaID(shard))
	}
	if info := n.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			for id := range s.Replicas {
				if s.ShardID == shard && n.nodeOf(id) == node {
					return n.host.RequestLeaderTransfer(shard, id)
				}
			}
		}
	}
	return n.host.RequestLeaderTransfer(shard, node)
}
