package transfer

import (
	"context"
	_ "embed"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
	"github.com/boursemq/bourse/storage"
)

// Goal: a receiver gets only the bodies that it lacks, and holds nothing after a transfer that broke. Method: two nodes with logs in
// memory, whose sender and receiver call each other directly. The test plays Dragonboat.

const group = 2

// fakeNode is the Host and the Groups of a node with one replica.
type fakeNode struct {
	testkit.Checker
	*Service
	id      raftio.NodeInfo
	store   *raftlog.Store
	replica *fsm.Replica
}

func (n *fakeNode) Running() bool            { return true }
func (n *fakeNode) LogStore() *raftlog.Store { return n.store }

func (n *fakeNode) Replica(groupID uint64) *fsm.Replica {
	if groupID != group {
		return nil
	}
	return n.replica
}

// unwatched makes a diskspace.Monitor accept every snapshot.
type unwatched struct{ diskspace.Host }

func (unwatched) Running() bool { return false }

// newFakeNode returns a node that has committed the entries 1 to last.
func newFakeNode(t *testing.T, replicaID, last uint64) *fakeNode {
	n := &fakeNode{Checker: testkit.Check(t), id: raftio.GetNodeInfo(group, replicaID)}
	store, err := raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 64 << 10}})
	n.OK(err)
	t.Cleanup(func() { n.OK(store.Close()) })
	n.store = store
	n.replica = fsm.New(group, enginetest.NewMachine(), nil, fsm.Env{})
	n.replica.SetBodies(bodystore.NewInLog(bodystore.Env{Log: store, Cache: new(bodystore.Cache)}, n.id))
	n.Service = New(Env{
		Timing: timing.Timeouts{RTT: time.Second}, Followers: flowcontrol.New(time.Second), Host: n, Groups: n,
		Space: diskspace.New(diskspace.Env{Host: unwatched{}}),
		Warn:  func(string, ...any) {},
	})
	u := pb.Update{ShardID: group, ReplicaID: replicaID, State: pb.State{Term: 1, Commit: last}}
	for i := uint64(1); i <= last; i++ {
		u.EntriesToSave = append(u.EntriesToSave, pb.Entry{Term: 1, Index: i, Cmd: testkit.EncodeBatch(1, i, testkit.Body(int(i)))})
	}
	n.OK(store.SaveRaftState([]pb.Update{u}, 1))
	return n
}

// snapshot saves a snapshot at an index that refers to the given entries.
func (n *fakeNode) snapshot(index uint64, entries ...uint64) {
	var blocks []raftlog.Block
	for _, i := range entries {
		b, _ := n.store.Hold(n.id, i)
		blocks = append(blocks, b)
	}
	n.store.Offer(n.id, blocks)
	n.OK(n.store.SaveSnapshots([]pb.Update{{ShardID: group, ReplicaID: n.id.ReplicaID, Snapshot: pb.Snapshot{Index: index}}}))
	n.store.Release(blocks...)
}

// restore reads the blocks of the node's snapshot. It returns their indexes, and those of the blocks that have come from another node.
func (n *fakeNode) restore() (all, received []uint64) {
	blocks, index, _ := n.store.HoldSnapshot(n.id)
	defer n.store.Release(blocks...)
	n.store.Restoring(n.id, index)
	for _, b := range blocks {
		record, err := n.store.Read(b, nil)
		n.OK(err)
		content, put := raftlog.Content(record)
		want := testkit.Body(int(b.Index))
		n.Equal(string(want), string(content[len(content)-len(want):]))
		all = append(all, b.Index)
		if put {
			received = append(received, b.Index)
		}
	}
	return all, received
}

// link is both ends of a connection.
type link struct {
	to       *fakeNode
	receiver transport.SnapshotReceiver
	has      uint64

	pebbleStore bool   // the receiver takes no blocks
	breaks      bool   // the connection breaks before Dragonboat's chunks
	file        []byte // of bodies, as a node with a Pebble store gets it
}

func linkTo(n *fakeNode) *link {
	l := &link{to: n}
	l.receiver = n.ReceiveSnapshots(l)
	return l
}

func (l *link) Node() uint64                     { return 2 }
func (l *link) NodeName() string                 { return "other" }
func (l *link) Context() context.Context         { return l.to.Context() }
func (l *link) TransportClosed() <-chan struct{} { return nil }
func (l *link) Flows() bool                      { return true }
func (l *link) SentBy(uint64) error              { return nil }
func (l *link) TakesBlocks() bool                { return !l.pebbleStore }
func (l *link) Close()                           { l.receiver.Close() }

func (l *link) Offer(body []byte) (uint64, error) {
	err := l.receiver.Offered(body)
	return l.has, err
}

func (l *link) AnswerOffer(has uint64) error {
	l.has = has
	return nil
}

func (l *link) WriteBlocks(frame []byte) error {
	return l.receiver.TakeBlocks(frame[transport.FrameHeaderBytes:])
}

func (l *link) WriteChunk(chunk *pb.Chunk) error {
	switch {
	case l.breaks:
		return transport.ErrNoFlow
	case l.pebbleStore:
		if chunk.HasFileInfo {
			l.file = append(l.file, chunk.Data...)
		}
		return nil
	}
	return l.receiver.TakeChunk(*chunk)
}

// PassChunk saves the snapshot and begins to restore it, as Dragonboat does after the last chunk.
func (l *link) PassChunk(chunk pb.Chunk) bool {
	u := pb.Update{ShardID: group, ReplicaID: chunk.ReplicaID, Snapshot: pb.Snapshot{Index: chunk.Index}}
	l.to.OK(l.to.store.SaveRaftState([]pb.Update{u}, 1))
	l.to.restore()
	return true
}

// send sends the snapshot at an index to replica 2.
func (n *fakeNode) send(l *link, index uint64) error {
	s := n.SendSnapshot(l)
	defer s.Close()
	return s.SendChunk(onlyChunk(n.id.ReplicaID, index))
}

//go:embed testdata/state.gbsnap
var stateFile []byte

// onlyChunk returns the whole file of a snapshot for replica 2.
func onlyChunk(from, index uint64) pb.Chunk {
	return pb.Chunk{ShardID: group, From: from, ReplicaID: 2, Index: index, ChunkCount: 1, Data: stateFile, FileSize: uint64(len(stateFile))}
}

// newLeader returns a node whose snapshot at index 6 refers to the entries 2, 3 and 5.
func newLeader(t *testing.T) *fakeNode {
	n := newFakeNode(t, 1, 6)
	n.snapshot(6, 2, 3, 5)
	return n
}

func TestOnlyMissingBodiesAreSent(t *testing.T) {
	leader, follower := newLeader(t), newFakeNode(t, 2, 3)
	before := leader.store.Stats().Live
	leader.OK(leader.send(linkTo(follower), 6))
	all, received := follower.restore()
	leader.Equal("[2 3 5] [5]", all, received)
	leader.Equal("0 3", leader.store.Stats().Live-before, follower.store.Stats().Live) // only the snapshots have references
}

func TestBrokenTransferHoldsNothing(t *testing.T) {
	leader, follower := newLeader(t), newFakeNode(t, 2, 3)
	before, l := follower.store.Stats().Live, linkTo(follower)
	l.breaks = true
	leader.Is(leader.send(l, 6), transport.ErrNoFlow)
	leader.Equal("0", follower.store.Stats().Live-before)
	leader.OK(leader.send(linkTo(follower), 6))
}

func TestAllBodiesAreSentAfterOneWasMissing(t *testing.T) {
	leader, follower := newLeader(t), newFakeNode(t, 2, 3)
	follower.snapshot(3, 3) // which lacks entry 2
	leader.Is(leader.send(linkTo(follower), 6), transport.ErrRejected)
	leader.OK(leader.send(linkTo(follower), 6))
	_, received := follower.restore()
	leader.Equal("[2 3 5]", received)
}

func TestPebbleStoreGetsAFileOfAllBodies(t *testing.T) {
	leader, l := newLeader(t), linkTo(newFakeNode(t, 2, 3))
	l.pebbleStore = true
	leader.OK(leader.send(l, 6))
	path := filepath.Join(t.TempDir(), "bodies")
	leader.OK(os.WriteFile(path, l.file, 0o600))
	leader.OK(bodystore.ReadFile(path, bodystore.NewInMemory().Restoring(nil), nil))
	blocks, _, _ := leader.store.HoldSnapshot(leader.id)
	leader.Equal("3 true", len(blocks), bodystore.FileBytes(blocks) == uint64(len(l.file)))
}

func TestOutdatedSnapshotIsNotSent(t *testing.T) {
	l := linkTo(newFakeNode(t, 2, 3))
	if err := newLeader(t).send(l, 5); err == nil || l.has != 0 {
		t.Errorf("the error is %v, and the receiver has answered %d", err, l.has)
	}
}

func TestBadFramesAreRefused(t *testing.T) {
	n := newFakeNode(t, 2, 3)
	l := linkTo(n)
	defer l.Close()
	n.Is(l.receiver.TakeBlocks(nil), transport.ErrBadFrame) // before an offer
	n.Is(l.receiver.Offered([]byte{1}), transport.ErrBadFrame)
	n.Is(l.receiver.Offered(offer{groupID: group + 1, to: 2, index: 6}.encode()), transport.ErrRejected)
	n.Is(l.receiver.Offered(offer{groupID: group, to: 9, index: 6}.encode()), transport.ErrRejected)
	n.OK(l.receiver.Offered(offer{groupID: group, to: 2, index: 6, blocks: 1}.encode()))
	n.Is(l.receiver.TakeBlocks(append(wire.AppendUvarint(nil, 0), 7, 0, 0)), transport.ErrBadFrame) // a block after the snapshot

	n.Is(l.receiver.TakeChunk(pb.Chunk{ShardID: group, ChunkCount: 2}), transport.ErrBadFrame) // Dragonboat would panic without a header
	n.Is(l.receiver.TakeChunk(pb.Chunk{ShardID: group, ChunkId: 1, ChunkCount: 2}), transport.ErrBadFrame)
	n.Is(l.receiver.TakeChunk(onlyChunk(1, 6)), transport.ErrRejected) // a block is missing
}
