package compaction

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/storage"
)

// Goal: a group takes a snapshot when that is worth it, and keeps the log that a follower needs. Method: one replica on a log in memory,
// and a fake in place of Dragonboat that records the requests.

const (
	snapshotBytes = 1000
	rtt           = time.Second
	applied       = 2 * rafthost.CompactionOverhead // the index of the replica after fill
)

// fakeGroup is both the Host and the Log of group 1.
type fakeGroup struct {
	testkit.Checker
	compactor *Compactor
	policy    *Policy
	replica   *fsm.Replica
	store     *raftlog.Store
	started   chan struct{}

	cuts    []uint64 // that were requested
	notes   int      // that were proposed
	answers []error  // of the next calls of TakeSnapshot
	cut     uint64   // up to which the log is cut
}

func newFakeGroup(t *testing.T) *fakeGroup {
	g := &fakeGroup{Checker: testkit.Check(t), started: make(chan struct{})}
	store, err := raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 4 << 20}})
	g.OK(err)
	t.Cleanup(func() { g.OK(store.Close()) })
	g.store = store
	g.replica = fsm.New(1, enginetest.NewMachine(), nil, fsm.Env{})
	g.replica.SetBodies(bodystore.NewInLog(bodystore.Env{Log: store, Cache: new(bodystore.Cache)}, raftio.GetNodeInfo(1, 1)))
	g.compactor = New(Env{
		SnapshotBytes: snapshotBytes, Timing: timing.Timeouts{RTT: rtt}, Followers: flowcontrol.New(rtt),
		Space: diskspace.New(diskspace.Env{}), Host: g, Stopper: stopper.New(),
		Groups: func() []*Policy { return []*Policy{g.policy} },
	})
	g.policy = g.compactor.NewPolicy(1, g.replica, g)
	return g
}

// fill applies a command of the given size, which the machine does not keep.
func (g *fakeGroup) fill(bytes int) {
	_, err := g.replica.Update([]sm.Entry{
		{Index: applied - 1, Cmd: raftentry.OpenEpoch(1)},
		{Index: applied, Cmd: testkit.EncodeBatch(1, 1, enginetest.Command(1, bytes, false))},
	})
	g.OK(err)
}

func (g *fakeGroup) followerIsAt(index uint64, now time.Time) {
	g.compactor.env.Followers.Received([]pb.Message{{Type: pb.ReplicateResp, ShardID: 1, From: 2, LogIndex: index}}, now)
}

func (g *fakeGroup) Started() <-chan struct{}           { return g.started }
func (g *fakeGroup) LogStore() *raftlog.Store           { return g.store }
func (g *fakeGroup) NoOPSession(uint64) *client.Session { return nil }
func (g *fakeGroup) StoredRange() (before, last uint64) { return g.cut, applied }
func (g *fakeGroup) LedBy() (leader, term uint64)       { return 1, 1 }

func (*fakeGroup) Poke() {}

func (g *fakeGroup) ProposeNote(raftentry.Note) bool {
	g.notes++
	return true
}

func (g *fakeGroup) Propose(*client.Session, []byte, time.Duration) (*dragonboat.RequestState, error) {
	g.notes++
	return nil, nil
}

func (g *fakeGroup) RequestSnapshot(_ uint64, option dragonboat.SnapshotOption) error {
	g.cuts = append(g.cuts, option.CompactionIndex)
	return nil
}

func (g *fakeGroup) TakeSnapshot(_ context.Context, _ uint64, option dragonboat.SnapshotOption) (uint64, error) {
	g.cuts = append(g.cuts, option.CompactionIndex)
	if len(g.answers) > 0 {
		err := g.answers[0]
		g.answers = g.answers[1:]
		return 0, err
	}
	g.cut = math.MaxUint64
	return applied, nil
}

func TestSnapshotIsDueByBytes(t *testing.T) {
	now := time.Unix(1000, 0)
	g := newFakeGroup(t)
	g.fill(snapshotBytes - 1)
	g.policy.Step(now)
	g.Equal("[]", g.cuts)

	g = newFakeGroup(t)
	g.fill(snapshotBytes)
	g.policy.Step(now)
	g.policy.Step(now.Add(snapshotPause - 1))
	g.Equal("[1024]", g.cuts)
}

func TestLogStaysForAFollowerUntilItFallsSilent(t *testing.T) {
	g, now := newFakeGroup(t), time.Unix(1000, 0)
	g.fill(snapshotBytes)
	g.followerIsAt(7, now)
	g.policy.Step(now)
	g.policy.Step(now.Add(time.Hour))
	g.Equal("[7 1024]", g.cuts)
}

func TestIdleGroupDropsItsGarbage(t *testing.T) {
	g, now := newFakeGroup(t), time.Unix(1000, 0)
	g.fill(100)
	garbage := []pb.Entry{{Index: applied, Cmd: make([]byte, IdleLogBytes+1)}}
	g.OK(g.store.SaveRaftState([]pb.Update{{ShardID: 1, ReplicaID: 1, EntriesToSave: garbage}}, 1))
	g.policy.Step(now)
	g.policy.Step(now.Add(idleAfter - 1))
	g.Equal("[]", g.cuts)
	g.policy.Step(now.Add(idleAfter))
	g.Equal("[2047] 0", g.cuts, g.notes)

	// Dragonboat takes no second snapshot at the same index, so the policy must advance the index first.
	_, err := g.replica.PrepareSnapshot()
	g.OK(err)
	g.policy.Step(now.Add(2 * idleAfter))
	g.Equal("[2047] 1", g.cuts, g.notes)
}

func TestCompactRetriesAndSparesAFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFakeGroup(t)
		close(g.started)
		g.fill(100)
		g.followerIsAt(7, time.Now())
		g.answers = []error{dragonboat.ErrSystemBusy, dragonboat.ErrRejected}
		g.OK(g.compactor.Compact(t.Context()))
		g.Equal("[7 7 7] 1 false", g.cuts, g.notes, g.compactor.PacksThoroughly(1))

		g.answers = []error{dragonboat.ErrAborted}
		g.Is(g.compactor.Compact(t.Context()), bourse.ErrStorage)
	})
}

func TestCompactEndsWithItsContextOrTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFakeGroup(t) // whose Dragonboat never starts
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g.Is(g.compactor.Compact(ctx), context.DeadlineExceeded)
		time.AfterFunc(time.Second, g.compactor.env.Stopper.Stop)
		g.Is(g.compactor.Compact(t.Context()), bourse.ErrClosed)
		g.Is(g.compactor.Compact(t.Context()), bourse.ErrClosed) // this call begins after Stop
	})
}
