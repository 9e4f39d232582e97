package cluster

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

const (
	smallDisk    = 12 << 20
	largeDisk    = 1 << 30
	smallMinFree = 4 << 20
)

// cappedFS is the system's file system with a capacity for the directory of a node.
type cappedFS struct {
	storage.FS
	dir      string
	capacity atomic.Int64

	mu      sync.Mutex
	beside  int64     // bytes outside the folder of the log, which are in dozens of folders and seldom many,
	counted time.Time // and when they were added up
}

func (c *cappedFS) Free(string) (int64, error) {
	capacity := c.capacity.Load()
	if capacity == largeDisk { // no test fills it
		return capacity, nil
	}
	return max(capacity-c.used(false), 0), nil
}

// used returns the size of all files. Nodes ask many times a second, so a walk of all folders is repeated only now and then, or if exact.
func (c *cappedFS) used(exact bool) int64 {
	log := filepath.Join(c.dir, datadir.LogFolder)
	c.mu.Lock()
	defer c.mu.Unlock()
	if exact || time.Since(c.counted) > time.Second {
		c.beside = bytesIn(c.dir, log)
		c.counted = time.Now()
	}
	return c.beside + bytesIn(log, "")
}

func bytesIn(dir, except string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error { // files come and go meanwhile
		if path == except {
			return fs.SkipDir
		}
		if err == nil && !entry.IsDir() {
			if info, err := entry.Info(); err == nil {
				bytes += info.Size()
			}
		}
		return nil
	})
	return bytes
}

func (c *cappedFS) Create(name string) (storage.File, error) {
	f, err := c.FS.Create(name)
	if err != nil {
		return nil, err
	}
	return cappedFile{f, c}, nil
}

type cappedFile struct {
	storage.File
	of *cappedFS
}

func (f cappedFile) Allocate(size int64) error {
	has, err := f.Size()
	if free, _ := f.of.Free(""); err == nil && size-has > free {
		return syscall.ENOSPC
	}
	return f.File.Allocate(size)
}

// smallDisks are brokers on such disks.
type smallDisks struct {
	*brokers
	*callers
	disks []*cappedFS
	body  []byte
}

func startOnDisks(t *testing.T, capacities ...int64) *smallDisks {
	return startOnDisksOf(t, nil, capacities...)
}

func startOnDisksOf(t *testing.T, prepare func(*replicate.Config), capacities ...int64) *smallDisks {
	c := newCluster(t)
	c.prepare = prepare
	s := &smallDisks{body: make([]byte, 64_000)}
	_, _ = rand.Read(s.body)
	for i, capacity := range capacities {
		c.cfgs[i].MinFreeDisk = smallMinFree
		s.disks = append(s.disks, &cappedFS{FS: storage.OS, dir: c.cfgs[i].Dir})
		s.disks[i].capacity.Store(capacity)
	}
	c.log = func(i int, o *raftlog.Options) { o.Storage.FS = s.disks[i] }
	s.brokers = c.startBrokers(t, func(*replicate.Node) {})
	s.callers = &callers{T: t, ctx: ctxOf(t)}
	return s
}

// publish has a deadline of its own, since a test that fills several disks may take longer than one.
func (s *smallDisks) publish(node int, queue string) error {
	return s.at(node).Publish(ctxOf(s.T), bourse.Message{RoutingKey: queue, Body: s.body})
}

// fill has sixteen publishers on each of the nodes send until they are refused, and returns how many messages were confirmed.
func (s *smallDisks) fill(queue string, nodes ...int) int {
	s.Helper()
	// Nodes measure their disks ten times a second, and MinFreeDisk must cover what is written meanwhile. So a load that takes no time
	// would overrun any limit.
	network := testkit.NetworkOf(s.T)
	network.SlowDown()
	defer network.Heal()
	var confirmed atomic.Int64
	errs := make([]error, 16*len(nodes))
	together(len(errs), func(i int) {
		for errs[i] == nil && confirmed.Load() < 1000 {
			errs[i] = s.publish(nodes[i%len(nodes)], queue)
			if errs[i] == nil {
				confirmed.Add(1)
			}
		}
	})
	for _, err := range errs {
		s.is(err, bourse.ErrDiskFull)
	}
	return int(confirmed.Load())
}

// settle receives so many messages at a node.
func (s *smallDisks) settle(node int, queue string, count int, how func(*bourse.Delivery) error) {
	s.Helper()
	sub, err := s.at(node).Subscribe(ctxOf(s.T), queue, bourse.SubscribeOptions{Prefetch: 8})
	s.ok(err)
	for range count {
		d, err := sub.Next(ctxOf(s.T))
		s.ok(err)
		s.ok(how(d))
	}
	s.ok(sub.Close())
}

func (s *smallDisks) resumes(node int, queue string) {
	s.Helper()
	until(s.T, fmt.Sprint("node ", node+1, " takes publishes again"), func() bool {
		err := s.publish(node, queue)
		if !errors.Is(err, bourse.ErrDiskFull) && !errors.Is(err, bourse.ErrUnknownOutcome) { // a snapshot may have had the answer
			s.ok(err)
		}
		return err == nil
	})
}

// reported reports whether a node has the problem of a full disk for a member.
func (s *smallDisks) reported(at int, member uint64) bool {
	return slices.ContainsFunc(partsOf(s.nodes[at]).problems.All(), func(p problems.Problem) bool {
		return p.Kind == problems.DiskFull && p.Node == member
	})
}

// shrink lets another program take the space of all disks down to so many bytes.
func (s *smallDisks) shrink(left int64) {
	for i, d := range s.disks {
		d.capacity.Store(d.used(true) + left)
		until(s.T, "the disk is seen to be full", func() bool { return partsOf(s.nodes[i]).space.State().Full })
	}
}

func TestFullDisksAreDrained(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testFullDisksAreDrained)
}

func testFullDisksAreDrained(t *testing.T) {
	s := startOnDisks(t, smallDisk, smallDisk, smallDisk)
	s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "dead"}, bourse.Queue{Name: "runs"}, bourse.Queue{Name: "spare"},
		bourse.Queue{Name: "tracked", Status: bourse.StatusMemory{Window: time.Hour}},
		bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}},
		bourse.Schedule{Name: "minutely", Every: time.Minute, Message: bourse.Message{RoutingKey: "runs"}}))
	s.ok(s.at(0).PublishBatch(s.ctx, []bourse.Message{{RoutingKey: "tracked", ID: "job"}, {RoutingKey: "tracked", ID: "with a successor"}}))
	confirmed := s.fill("jobs", 0, 1, 2)
	if confirmed < 30 || confirmed > 110 {
		t.Fatalf("%d messages fit", confirmed)
	}
	s.shrink(smallMinFree / 2) // so that no snapshot frees just enough for one more

	m := bourse.Message{RoutingKey: "jobs", Body: s.body}
	for i := range s.nodes {
		b := s.at(i)
		_, enqueued := b.Enqueue(s.ctx, "jobs", bourse.Message{})
		confirm := b.PublishAsync(s.ctx, m)
		<-confirm.Done()
		for _, err := range []error{
			enqueued, confirm.Err(), b.PublishBatch(s.ctx, []bourse.Message{m, m}), b.PublishAtomic(s.ctx, []bourse.Message{m, m}),
			b.Declare(s.ctx, bourse.Queue{Name: "new"}),
		} {
			s.is(err, bourse.ErrDiskFull)
		}
		if low, ok := errors.AsType[*storage.LowDiskError](enqueued); !ok || low.MinFree != smallMinFree {
			t.Fatalf("the error has no figures: %v", enqueued)
		}
		until(t, "the problems are raised", func() bool { return s.reported(i, 0) && s.reported(i, 1) && s.reported(i, 2) })
	}
	passes(time.Minute) // the schedule is due, and refused
	s.ok(s.at(2).Delete(s.ctx, bourse.Queue{Name: "spare"}))

	s.settle(1, "tracked", 1, func(d *bourse.Delivery) error {
		return errors.Join(d.SetResult([]byte("result")), d.AckSync(s.ctx))
	})
	s.settle(1, "tracked", 1, func(d *bourse.Delivery) error { return d.AckAndPublish(s.ctx, bourse.Message{RoutingKey: "tracked"}) })
	status, err := s.at(1).Status(s.ctx, "tracked", "job")
	s.ok(err)
	if status.State != bourse.JobDone || status.Result != nil {
		t.Fatalf("the job is %v with the result %q", status.State, status.Result)
	}

	// Each dead letter is a copy in another group, and all of them together are more than the disks have left.
	s.settle(2, "jobs", confirmed, func(d *bourse.Delivery) error { return d.Reject("bad") })
	until(t, "all messages are dead letters", func() bool {
		q, _ := inspect.QueueStats(t, s.at(0), "dead")
		return int(q.Ready) == confirmed
	})
	s.settle(0, "dead", confirmed, (*bourse.Delivery).Ack)
	for i := range s.nodes {
		s.resumes(i, "jobs")
		until(t, "the problems are over", func() bool { return !s.reported(i, 0) && !s.reported(i, 1) && !s.reported(i, 2) })
	}
	s.settle(0, "runs", 1, (*bourse.Delivery).Ack)
}

func TestProgramStartsOnFullDisks(t *testing.T) { simulate(t, testProgramStartsOnFullDisks) }

func testProgramStartsOnFullDisks(t *testing.T) {
	s := startOnDisks(t, smallDisk, smallDisk, smallDisk)
	brokertest.Install(s.ctx, t, s.at(0))
	s.ok(s.publish(0, "q"))
	s.shrink(smallMinFree / 2)
	brokertest.StartOnFullDisk(s.ctx, t, s.at(1))
}

// Each group would keep 64 MiB of log, which is many times the disk.
func TestSmallDisksCarryMoreThanTheyHold(t *testing.T) {
	simulate(t, testSmallDisksCarryMoreThanTheyHold)
}

func testSmallDisksCarryMoreThanTheyHold(t *testing.T) {
	s := startOnDisks(t, smallDisk, smallDisk, smallDisk)
	queues := sized(4, 32) // the default of Config.Groups in an older cluster
	for q := range queues {
		s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: fmt.Sprint(q)}))
	}
	for round := range sized(24, 320) {
		queue := fmt.Sprint(round % queues)
		for range 10 {
			s.resumes(round%3, queue)
		}
		s.settle(0, queue, 10, (*bourse.Delivery).Ack)
	}
}

// snapshotOnLargeDisks makes the first two nodes take a snapshot of a queue, and cut their logs.
func (s *smallDisks) snapshotOnLargeDisks(queue string) {
	stats, _ := inspect.QueueStats(s, s.at(0), queue)
	for _, n := range s.nodes[:2] {
		l := partsOf(n).groups.Hosted(uint64(stats.Shard))
		s.ok(l.CatchUp(ctxOf(s.T)))
		index := l.Replica().AppliedIndex()
		until(s.T, "the group has taken a snapshot", func() bool {
			cut := dragonboat.SnapshotOption{CompactionIndex: index - 1, OverrideCompactionOverhead: true}
			_, _ = partsOf(n).host.NodeHost().RequestSnapshot(l.ID(), cut, hangTimeout)
			return l.Replica().SnapshotIndex() >= index
		})
	}
}

func TestOneSmallDiskStopsNoOther(t *testing.T) { simulate(t, testOneSmallDiskStopsNoOther) }

func testOneSmallDiskStopsNoOther(t *testing.T) {
	s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
	s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "jobs"}))
	groups := partsOf(s.nodes[2]).groups.AllHosted()
	for _, l := range groups {
		until(t, "the small node leads", func() bool {
			leader := s.nodes[2].Leader(l.ID())
			if leader != 0 && leader != 3 {
				_ = s.nodes[leader-1].MoveLeader(l.ID(), 3)
			}
			return leader == 3
		})
	}
	const count = 2 * smallDisk / 64_000
	for i := range count {
		s.ok(s.publish(i%2, "jobs"))
	}
	until(t, "the small node is degraded", func() bool { return s.nodes[2].Degraded() != nil && s.reported(0, 3) })
	s.is(s.publish(2, "jobs"), bourse.ErrDiskFull)
	s.is(s.publish(2, "unknown"), bourse.ErrDiskFull) // it cannot learn whether there is such a queue
	if s.reported(0, 0) || s.reported(0, 1) {
		t.Fatal("more than one disk is reported")
	}
	for _, l := range groups {
		until(t, "another node leads", func() bool { return s.nodes[0].Leader(l.ID())%3 != 0 })
	}

	// It cannot store the acks, and still gets rid of the messages. The leader's last snapshot has a few that are acked
	// later, and is too large for the small node.
	const last = 14
	s.settle(0, "jobs", count-last, (*bourse.Delivery).Ack)
	s.snapshotOnLargeDisks("jobs")
	s.settle(0, "jobs", last, (*bourse.Delivery).Ack)
	s.resumes(2, "jobs")
	until(t, "the problem is over", func() bool { return !s.reported(0, 3) })

	// With a larger volume it catches up with a backlog.
	for i := range count {
		s.ok(s.publish(i%2, "jobs"))
	}
	until(t, "the small node is degraded again", func() bool { return s.nodes[2].Degraded() != nil })
	s.disks[2].capacity.Store(largeDisk)
	s.resumes(2, "jobs")
	s.settle(2, "jobs", count, (*bourse.Delivery).Ack)
}

// Transfers that break off leave their blocks in the reserve of a degraded node. What is left must do for the snapshot of a drained queue,
// and the leader must take that snapshot, however little it frees.
func TestSmallDiskAfterBrokenTransfers(t *testing.T) { simulate(t, testSmallDiskAfterBrokenTransfers) }

func testSmallDiskAfterBrokenTransfers(t *testing.T) {
	s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
	s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "jobs"}))
	small, count := s.nodes[2], 0
	for ; !partsOf(small).space.State().Dropping; count++ {
		s.ok(s.publish(0, "jobs"))
	}
	const last = 50_000
	s.ok(s.at(0).Publish(s.ctx, bourse.Message{RoutingKey: "jobs", Body: s.body[:last]}))
	stats, _ := inspect.QueueStats(t, s.at(0), "jobs")
	groupID := uint64(stats.Shard)
	lastReserve := partsOf(small).space.State().SegmentBytes / 16
	for partsOf(small).space.Measure().Room > lastReserve/2+last*7/4 {
		garbage, err := partsOf(small).host.LogStore().Put(groupID, s.body[:last/8])
		s.ok(err)
		partsOf(small).host.LogStore().Release(garbage...)
	}
	if partsOf(small).space.RoomForBlocks(groupID, 0, last, 0) {
		t.Fatal("a transfer may begin that leaves less than its size if it breaks")
	}
	s.settle(0, "jobs", count, (*bourse.Delivery).Ack)
	for _, n := range s.nodes[:2] { // the first cut for a degraded member is made whatever it frees
		until(t, "the log is cut", func() bool { before, _ := storedRange(n, groupID); return before > uint64(count) })
	}
	s.snapshotOnLargeDisks("jobs")
	s.settle(0, "jobs", 1, (*bourse.Delivery).Ack)
	s.resumes(2, "jobs")
}

func TestOneSmallDiskBesideADeadNode(t *testing.T) { simulate(t, testOneSmallDiskBesideADeadNode) }

func testOneSmallDiskBesideADeadNode(t *testing.T) {
	s := startOnDisks(t, largeDisk, largeDisk, smallDisk)
	s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "jobs"}))
	s.close(t, 1)
	until(t, "the node is known to be down", func() bool { return len(partsOf(s.nodes[0]).space.State().Peers) == 1 })
	confirmed := s.fill("jobs", 0)
	if confirmed < 30 || confirmed > 110 || s.nodes[2].Degraded() != nil {
		t.Fatalf("%d messages fit, and the small node says: %v", confirmed, s.nodes[2].Degraded())
	}
	s.settle(2, "jobs", confirmed, (*bourse.Delivery).Ack)
	s.resumes(0, "jobs")
}

// The prepared segments take the acks when another program has taken all the rest.
func TestDisksFilledByOthers(t *testing.T) { simulate(t, testDisksFilledByOthers) }

func testDisksFilledByOthers(t *testing.T) {
	s := startOnDisks(t, largeDisk, largeDisk, largeDisk)
	s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "jobs"}))
	const count = 150
	for i := range count {
		s.ok(s.publish(i%3, "jobs"))
	}
	s.shrink(0)
	s.is(s.publish(0, "jobs"), bourse.ErrDiskFull)
	s.settle(1, "jobs", count, (*bourse.Delivery).Ack)
	s.resumes(0, "jobs")
}

func TestPebbleStoreRefusesPublishes(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.pebble = []uint64{1, 2, 3}
	var free atomic.Int64
	free.Store(largeDisk)
	s := &smallDisks{body: make([]byte, 600_000), callers: &callers{T: t, ctx: ctxOf(t)}}
	_, _ = rand.Read(s.body)
	c.prepare = func(cfg *replicate.Config) {
		seamsIn(cfg).DiskSpace = func(string) (int64, int64, error) { return free.Load(), largeDisk, nil }
	}
	s.brokers = c.startBrokers(t, func(*replicate.Node) {})
	s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "jobs"}))
	s.ok(errors.Join(s.publish(0, "jobs"), s.publish(1, "jobs")))
	free.Store(diskspace.DefaultMinFree + 1<<20) // which is too little for a snapshot with the two
	until(t, "the disk is seen to be full", s.nodes[0].Scarce)
	s.is(s.publish(0, "jobs"), bourse.ErrDiskFull)
	s.settle(1, "jobs", 2, (*bourse.Delivery).Ack)
	s.resumes(0, "jobs")
}
