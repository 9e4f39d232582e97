package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// A node that has lost data must not vote under its old replica id, since it has forgotten what it promised. So another member removes that
// id from each Raft group and adds a new one, which has the lower half of the NodeID and a random upper half. NodeID and address stay.
//
// The first shard comes first. From then on the old node hears of no new shard, even if it is alive. So in later shards the new node can
// have the plain NodeID, and all nodes begin a shard with the same members without having to agree on them.

// Replace makes cfg.Dir the directory of a new node that takes the place of the member cfg.NodeID. After the next Start that node gets all
// data from the others. It is for a node whose data is damaged, lost or restored from a copy, and for a new machine with the RaftAddress of
// a dead one. The member must not be running. What was in Dir is moved to a folder "replaced+…" there, which can be deleted.
//
// Replace needs a majority of the members among the others, with their brokers open. It waits for that until ctx ends, and then the error
// matches ErrNoQuorum and says what was in the way. The member may have left some queues by then, so Start refuses Dir until Replace
// has succeeded. Other errors are those of Start.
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
	if err := cfg.checkReplace(); err != nil {
		return err
	}
	if cfg.Dir, err = realPath(cfg.Dir); err != nil {
		return storeError(err)
	}
	if !claimDir(cfg.Dir) {
		return bourse.ErrDirInUse
	}
	defer unclaimDir(cfg.Dir)
	if err := mkdirNode(cfg.Dir); err != nil {
		return storeError(err)
	}
	lock, err := lockLibrary(filepath.Join(cfg.Dir, libraryLock))
	if err != nil {
		return started(err)
	}
	defer func() { _ = lock.Close() }()
	t := &transport{cfg: cfg}
	t.Create(cfg.nodeHost(), func(pb.MessageBatch) {}, func(pb.Chunk) bool { return false })
	defer func() { _ = t.Close() }()
	if err := t.Start(); err != nil { // so the member does not run, and the address is that of this machine
		return started(err)
	}
	if !exists(cfg.Dir, damagedFile) {
		if err := markDamaged(cfg.Dir, "Replace has not succeeded yet"); err != nil {
			return storeError(err)
		}
	}
	self, err := t.askAll(ctx)
	if err != nil {
		return err
	}
	return storeError(renew(cfg.Dir, self))
}

func (c Config) checkReplace() error {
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

// nodeOf returns the NodeID of a replica; 0: it is of no member.
func (c *Config) nodeOf(replica uint64) uint64 {
	if _, ok := c.Members[replica]; ok || replica == 0 {
		return replica
	}
	for id := range c.Members {
		if uint32(id) == uint32(replica) {
			return id
		}
	}
	return 0
}

const (
	libraryLock = "LOCK"
	interrupted = "Replace was interrupted"
)

// renew moves the data of a node aside, and begins a log. Files of others stay.
func renew(dir string, self identity) error {
	entries, err := os.ReadDir(dir)
	if err = cmp.Or(err, markDamaged(dir, interrupted)); err != nil {
		return err
	}
	aside := filepath.Join(dir, replacedFolder+fmt.Sprint(self.replica>>32))
	for _, e := range entries {
		name := e.Name()
		if name == logFolder || name == libraryFile || strings.HasPrefix(name, "NODEHOST.") || e.IsDir() && couldBeHost(name) {
			if err := cmp.Or(mkdirAll(aside), os.Rename(filepath.Join(dir, name), filepath.Join(aside, name))); err != nil {
				return err
			}
		}
	}
	store, err := openLog(dir, raftlog.Options{})
	if err != nil {
		return err
	}
	if err := cmp.Or(store.SetNode(self.encode()), store.Close(), syncDir(dir)); err != nil {
		return err
	}
	return cmp.Or(os.Remove(filepath.Join(dir, damagedFile)), syncDir(dir))
}

// askAll asks the other members in turn to admit a new replica of this node.
func (t *transport) askAll(ctx context.Context) (identity, error) {
	self, failed := identity{node: t.cfg.NodeID, replica: t.cfg.NodeID ^ newStreamID()>>32<<32}, map[uint64]error{}
	for {
		for _, id := range slices.Sorted(maps.Keys(t.cfg.Members)) {
			if id == self.node {
				continue
			}
			admitted, err := t.ask(ctx, t.cfg.Members[id], self)
			if err == nil {
				return admitted, nil
			}
			if ctx.Err() == nil {
				failed[id] = err
			}
		}
		select {
		case <-time.After(t.cfg.election()):
		case <-ctx.Done():
			return self, fmt.Errorf("%w: %w; last answers by node: %v", bourse.ErrNoQuorum, ctx.Err(), failed)
		}
	}
}

// ask sends a frameReplace: the number of the cluster, and self. The answer has the text of an error, and self with its shards.
func (t *transport) ask(ctx context.Context, address string, self identity) (identity, error) {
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
	self = decodeIdentity(&r)
	return self, r.Done()
}

// answer serves a frameReplace, and reports whether that was in order.
func (t *transport) answer(p *peer, body []byte) bool {
	r := wire.NewReader(body)
	cluster, other := r.Uint64(), decodeIdentity(&r)
	if r.Done() != nil || cluster != t.host.DeploymentID || !p.is(other.node) || t.cfg.nodeOf(other.replica) != other.node ||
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

// admit puts a new replica of a node in the place of the old one, in all shards. It sets other.joined.
func (n *Node) admit(ctx context.Context, other *identity) error {
	n.mu.Lock()
	first := n.logs[1]
	ok := !n.closed && first != nil && n.shared.Load()
	if ok {
		n.opens.Add(1)
		defer n.opens.Done()
	}
	n.mu.Unlock()
	if !ok {
		return errors.New("its broker is not open, or the cluster still needs Config.Upgraded")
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

// swap is admit for one shard. When it returns nil, the replica here has applied all up to the change.
func (n *Node) swap(ctx context.Context, shard uint64, other *identity) error {
	for {
		done, err := n.swapStep(ctx, shard, other)
		if done {
			return nil
		}
		if err == nil {
			continue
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

func (n *Node) swapStep(ctx context.Context, shard uint64, other *identity) (done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout())
	defer cancel()
	m, err := n.host.SyncGetShardMembership(ctx, shard)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return false, err
	}
	if _, removed := m.Removed[other.replica]; removed {
		return false, errors.New("a later Replace has taken its place")
	}
	for id := range m.Nodes {
		if id == other.replica {
			return true, nil
		} else if n.cfg.nodeOf(id) == other.node {
			return false, n.host.SyncRequestDeleteReplica(ctx, shard, id, m.ConfigChangeID)
		}
	}
	return false, n.host.SyncRequestAddReplica(ctx, shard, other.replica, n.cfg.Members[other.node], m.ConfigChangeID)
}

// leaderOf is NodeHost.GetLeaderID with the NodeID of the leader.
func (n *Node) leaderOf(shard uint64) (leader, term uint64, known bool, err error) {
	leader, term, known, err = n.host.GetLeaderID(shard)
	return n.cfg.nodeOf(leader), term, known, err
}

// transferTo is NodeHost.RequestLeaderTransfer with a NodeID.
func (n *Node) transferTo(shard, node uint64) error {
	if node == n.cfg.NodeID {
		return n.host.RequestLeaderTransfer(shard, n.replicaID(shard))
	}
	if info := n.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			for id := range s.Replicas {
				if s.ShardID == shard && n.cfg.nodeOf(id) == node {
					return n.host.RequestLeaderTransfer(shard, id)
				}
			}
		}
	}
	return n.host.RequestLeaderTransfer(shard, node)
}
