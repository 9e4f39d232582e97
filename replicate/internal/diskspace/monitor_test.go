package diskspace

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: as a disk fills up, the node refuses first publishes, then moves, then the entries of others, and recovers by itself. Method: the
// monitor of node 1 of three, on a made-up disk.

const (
	segment = 1 << 20
	minFree = 8 * segment
	rtt     = 50 * time.Millisecond
)

type fakeNode struct {
	*Monitor
	free      int64
	announced int
}

func (*fakeNode) Running() bool            { return true }
func (*fakeNode) LogStore() *raftlog.Store { return nil }

func newFakeNode(t *testing.T, free int64) *fakeNode {
	n, table, log := &fakeNode{free: free}, new(peers.Table), slog.New(slog.DiscardHandler)
	n.Monitor = New(Env{
		NodeID: 1, Dir: t.TempDir(), MinFreeDisk: minFree, SegmentBytes: segment, Timing: timing.Timeouts{RTT: rtt}, Logger: log,
		Cluster: clustermap.New(1, "a:1", map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}, table),
		Peers:   table, Problems: problems.NewList(log), Stopper: stopper.New(), Host: n,
		Probe:    func(string) (free, total int64, err error) { return n.free, 1 << 40, nil },
		Groups:   func() []Group { return nil },
		Group:    func(uint64) Group { return nil },
		Announce: func() { n.announced++ },
		Low:      func() {},
		Pressure: func(*State, time.Time, time.Time) {},
	})
	for node := uint64(2); node <= 3; node++ {
		table.Update(node, func(v *peers.View) {
			v.Contact = peers.Up
			v.Hello = &peers.Hello{Space: peers.SpaceReport{Total: 1 << 40, Room: 1 << 30, Headroom: 1 << 30}}
		})
	}
	n.Measure()
	return n
}

// proposal is a publish, unless it frees or moves data.
type proposal struct {
	logapi.Proposal
	frees, moves bool
}

func (proposal) Durable() bool { return true }
func (p proposal) Frees() bool { return p.frees }
func (p proposal) Moves() bool { return p.moves }

func (proposal) AppendTo(dst []byte) []byte { return dst }

func (n *fakeNode) admits(p proposal) string {
	switch wait, err := n.Admit(1, p, nil); {
	case wait:
		return "waits"
	case err != nil:
		return "refused"
	}
	return "accepted"
}

func TestAdmissionAsTheDiskFills(t *testing.T) {
	for free, want := range map[int64]string{
		2 * minFree: "accepted accepted accepted false false",
		minFree:     "refused accepted accepted true false",
		segment:     "refused refused accepted true false",
		segment - 1: "refused refused accepted true true",
	} {
		n := newFakeNode(t, free)
		testkit.Check(t).Equal(want, n.admits(proposal{}), n.admits(proposal{moves: true}), n.admits(proposal{frees: true}),
			n.Report().Full, n.Degraded() != nil)
	}
}

func TestPublishBeyondTheShareWaitsForAMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n := testkit.Check(t), newFakeNode(t, minFree+3000)
		n.Spend(1000)
		c.Equal("accepted", n.admits(proposal{}))
		n.Spend(1)
		c.Equal("waits", n.admits(proposal{}))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c.Is(n.AwaitShare(ctx, nil), context.DeadlineExceeded)
		c.Is(n.AwaitShare(t.Context(), time.After(time.Second)), bourse.ErrDiskFull)
		time.AfterFunc(time.Second, func() { n.Measure() })
		c.OK(n.AwaitShare(t.Context(), nil))
		c.Equal("accepted", n.admits(proposal{}))

		n.env.Stopper.Stop()
		c.Is(n.AwaitShare(t.Context(), nil), bourse.ErrClosed)
	})
}

func TestEntriesThatDoNotFitAreDropped(t *testing.T) {
	c := testkit.Check(t)
	entries := []pb.Entry{{Cmd: make([]byte, segment/4)}, {Cmd: make([]byte, segment/2)}}

	// One segment is free beyond the reserve, and an entry counts with a little more than twice its size.
	kept := newFakeNode(t, 2*segment).DropUnstorable([]pb.Message{{Type: pb.Replicate, Entries: entries}})
	c.Equal("1 1", len(kept), len(kept[0].Entries))

	// A degraded node still answers its leader, but takes no proposals and must not be elected.
	kept = newFakeNode(t, 0).DropUnstorable([]pb.Message{
		{Type: pb.Propose, Entries: entries}, {Type: pb.TimeoutNow}, {Type: pb.Replicate, Entries: entries}, {Type: pb.Heartbeat},
	})
	c.Equal("2 Replicate 0 Heartbeat", len(kept), kept[0].Type, len(kept[0].Entries), kept[1].Type)
}

func TestArrivingSnapshotsShareTheRoom(t *testing.T) {
	n := newFakeNode(t, 10*segment)
	testkit.Check(t).Equal("true false true",
		n.RoomForBlocks(2, 0, 6*segment, 0), n.RoomForBlocks(3, 0, 6*segment, 0), n.RoomForBlocks(3, 0, 2*segment, 0))
}

func TestRunReportsAFullDiskUntilItHasHadSpaceForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n := testkit.Check(t), newFakeNode(t, minFree)
		runFor := func(d time.Duration) {
			testkit.Passes(d)
			n.measuring.Lock() // orders the test's next change of the disk before the next measurement
			defer n.measuring.Unlock()
			n.free = 2 * minFree
		}
		n.env.Stopper.Go(n.Run)
		defer n.env.Stopper.Wait()
		defer n.env.Stopper.Stop()
		runFor(rtt)
		c.Equal("1", len(n.env.Problems.All()))
		runFor(clearRTT / 2 * rtt)
		c.Equal("1 false", len(n.env.Problems.All()), n.Scarce())
		runFor(clearRTT * rtt)
		c.Equal("0 2", len(n.env.Problems.All()), n.announced)
	})
}

func TestReportOfAFormerMemberIsForgotten(t *testing.T) {
	n := newFakeNode(t, 2*minFree)
	left := map[uint64]string{1: "a:1", 2: "b:1"}
	n.env.Cluster.SetTable(membership.First(9, left, left, 2))
	n.Measure()
	testkit.Check(t).Equal("true false", n.heard[2].hello != nil, n.heard[3].hello != nil)
}

// The monitor counts on two full spares. With the small segments of a new log, a full disk would degrade the node at once.
func TestTheLogHasTheSegmentsThatTheMonitorCountsOn(t *testing.T) {
	s := New(Env{})
	if got := s.LimitLog(raftlog.Options{}).Storage.SegmentBytes; int64(got) != s.segment {
		t.Fatalf("SegmentBytes is %d, want %d", got, s.segment)
	}
}
