package cluster

// Goal: a corrupt snapshot costs only the node whose disk has it, the problem list names that node, and the node that needs the snapshot
// catches up. Method: each part of a leader's snapshot is crossed with each way in which it can be sent, and one oracle judges them all.
// No node has Config.OnFailure unless it is meant to fail, so the fixture reports each other failure.

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/snapshotfile"
)

// These are the files in which a node keeps a snapshot.
const (
	stateFiles    = "*.gbsnap"
	bodiesFiles   = "external-file-*"
	metadataFiles = "snapshot.metadata"
	logFiles      = "*.log"
)

// snapshotPart is a part of a snapshot, and what happens to it.
type snapshotPart struct {
	name   string
	files  string
	change func(file []byte) []byte // nil deletes the file

	problem     string // the kind that must name the node; empty if the part is not used
	keepDamaged bool
}

func flipAt(offset int) func([]byte) []byte {
	return func(b []byte) []byte {
		b[(offset+len(b))%len(b)] ^= 1
		return b
	}
}

func halve(b []byte) []byte { return b[:len(b)/2] }

// corruptedText is in the first message of the backlog.
const corruptedText = "the body that is corrupted"

func flipCorruptedText(b []byte) []byte {
	return bytes.ReplaceAll(b, []byte(corruptedText), []byte("T"+corruptedText[1:]))
}

var snapshotParts = []snapshotPart{
	{name: "a tag in the header", files: stateFiles, change: flipAt(8), problem: "disk_errors"},
	{name: "the length of the header", files: stateFiles, change: flipAt(0), problem: "disk_errors"},
	{name: "the compression in the header", files: stateFiles, problem: "disk_errors", change: func(b []byte) []byte {
		return flipAt(8 + int(b[0]) - 1)(b)
	}},
	{name: "the padding of the header", files: stateFiles, change: flipAt(snapshotfile.HeaderBytes - 1), problem: "disk_errors"},
	{name: "the sessions", files: stateFiles, change: flipAt(snapshotfile.HeaderBytes), problem: "disk_errors"},
	{name: "the state", files: stateFiles, change: flipAt(-30), problem: "disk_errors"},
	{name: "the checksum of a block", files: stateFiles, change: flipAt(-17), problem: "disk_errors"},
	{name: "the size in the tail", files: stateFiles, change: flipAt(-16), problem: "disk_errors"},
	{name: "the magic of the tail", files: stateFiles, change: flipAt(-1), problem: "disk_errors"},
	{name: "a truncated file", files: stateFiles, change: halve, problem: "disk_errors"},
	{name: "a missing file", files: stateFiles, problem: "disk_errors"},
	{name: "the metadata", files: metadataFiles, change: flipAt(9)},
	{name: "missing metadata", files: metadataFiles},
	{name: "a body in the log", files: logFiles, change: flipCorruptedText, problem: "unreachable"},
	{name: "a body in the log, with KeepDamaged", files: logFiles, change: flipCorruptedText, problem: "disk_errors", keepDamaged: true},
	{name: "the magic of the bodies", files: bodiesFiles, change: flipAt(0), problem: "disk_errors"},
	{name: "the length of a body", files: bodiesFiles, change: flipAt(17), problem: "disk_errors"},
	{name: "a body in a file", files: bodiesFiles, change: flipCorruptedText, problem: "disk_errors"},
	{name: "truncated bodies", files: bodiesFiles, change: halve, problem: "disk_errors"},
	{name: "missing bodies", files: bodiesFiles, problem: "disk_errors"},
}

// snapshotRoute is a way in which a snapshot is sent. The zero value is incremental catch-up of a voter that was down.
type snapshotRoute struct {
	name      string
	joiner    bool // the receiver is new, and does not vote
	wholeFile bool // it gets all bodies as a file
	forwarded bool // the sender has got the snapshot with such a file, and has taken none since
	metadata  bool // it is the snapshot of the metadata group
	unchecked bool // the sender does not verify it
}

var snapshotRoutes = []snapshotRoute{
	{name: "to a voter"},
	{name: "to a voter, as a file", wholeFile: true},
	{name: "to a joiner", joiner: true},
	{name: "to a joiner, as a file", joiner: true, wholeFile: true},
	{name: "to a joiner, of the metadata group", joiner: true, metadata: true},
	{name: "forwarded", joiner: true, forwarded: true},
	{name: "unchecked", unchecked: true},
	{name: "unchecked, as a file", joiner: true, wholeFile: true, unchecked: true},
	{name: "forwarded unchecked", joiner: true, forwarded: true, unchecked: true},
}

// carries reports whether a snapshot on this route has the part.
func (r snapshotRoute) carries(p snapshotPart) bool {
	switch p.files {
	case bodiesFiles:
		return r.forwarded
	case metadataFiles:
		return !r.forwarded
	case logFiles:
		return !r.forwarded && !r.metadata
	}
	return true
}

// Without -long each part takes one route, in turns.
func TestCorruptSnapshotIsSent(t *testing.T) {
	t.Parallel()
	for i, part := range snapshotParts {
		routes := slices.DeleteFunc(slices.Clone(snapshotRoutes), func(r snapshotRoute) bool { return !r.carries(part) })
		for turn := range sized(1, len(routes)) {
			route := routes[(i+turn)%len(routes)]
			simulateSample(t, 4, part.name+", "+route.name, func(t *testing.T) { sendCorruptSnapshot(t, part, route) })
		}
	}
}

// heldSnapshots is a file system in which no snapshot is taken until released is closed. Snapshots can be received.
type heldSnapshots struct {
	vfs.FS
	released <-chan struct{}
}

func (f heldSnapshots) Create(name string) (vfs.File, error) {
	if strings.Contains(name, ".generating") {
		<-f.released
	}
	return f.FS.Create(name)
}

// snapshotCluster is three voters. Its queue "q" is in the group queueGroup.
type snapshotCluster struct {
	*cluster
	t   *testing.T
	all []*instance
}

const (
	queueGroup      = 3
	snapshotBacklog = 20
)

// snapshotBody is so long that the backlog fills a segment of the log. A node then reads it from its disk.
func snapshotBody(i int) []byte {
	body := brokertest.Noise(byte(i), 60<<10)
	if i == 0 {
		copy(body, corruptedText)
	}
	return body
}

func newSnapshotCluster(t *testing.T, prepare func(*replicate.Config)) *snapshotCluster {
	c := &snapshotCluster{cluster: newJoinCluster(t, 3, 3), t: t}
	c.base.KeepLeaders = true
	c.base.CacheBytes = -1
	prepare(&c.base)
	c.all = c.form()
	c.ok(c.all[0].broker.Declare(ctxOf(t), bourse.Queue{Name: "q"}))
	c.await(3, c.all...)
	return c
}

// fill publishes the backlog. Then the nodes cut their logs, so that any other node needs a snapshot.
func (c *snapshotCluster) fill(running ...*instance) {
	for i := range snapshotBacklog {
		_, err := running[0].broker.Enqueue(ctxOf(c.t), "q", bourse.Message{Body: snapshotBody(i)})
		c.ok(err)
	}
	for _, in := range running {
		for _, log := range partsOf(in.node).groups.AllHosted() {
			c.ok(log.CatchUp(ctxOf(c.t)))
			until(c.t, "a snapshot is taken", func() bool {
				log.ProposeNote(raftentry.Note{})
				cut := dragonboat.SnapshotOption{OverrideCompactionOverhead: true}
				_, err := partsOf(in.node).host.TakeSnapshot(ctxOf(c.t), log.ID(), cut)
				return err == nil
			})
		}
	}
}

// lead makes an instance the leader of a group.
func (c *snapshotCluster) lead(in *instance, groupID uint64) {
	until(c.t, "the node leads the group", func() bool {
		_ = partsOf(in.node).host.TransferTo(groupID, in.node.Node()) // it is repeated
		time.Sleep(2 * in.cfg.RTT)
		return in.node.Leader(groupID) == in.node.Node()
	})
}

// corrupt changes a part of the snapshot that an instance has of a group.
func (c *snapshotCluster) corrupt(in *instance, groupID uint64, part snapshotPart) {
	changed := false
	c.ok(filepath.WalkDir(in.cfg.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		matches, _ := filepath.Match(part.files, entry.Name())
		if !matches || part.files != logFiles && !strings.Contains(path, fmt.Sprintf("snapshot-%d-", groupID)) {
			return nil
		}
		if part.change == nil {
			changed = true
			return os.Remove(path)
		}
		before, err := os.ReadFile(path)
		if after := part.change(slices.Clone(before)); err == nil && !bytes.Equal(after, before) {
			changed = true
			return os.WriteFile(path, after, 0o600)
		}
		return err
	}))
	require.True(c.t, changed, "the node has no such part")
}

// requireBacklog waits until an instance has the whole backlog in its own replica.
func (c *snapshotCluster) requireBacklog(in *instance) {
	c.statsOf(in, "q", func(s bourse.QueueStats) bool { return s.Ready == snapshotBacklog })
	c.ok(partsOf(in.node).groups.Hosted(queueGroup).CatchUp(ctxOf(c.t)))
	bodies := bodiesIn(c.t, in.broker, "q")
	require.Len(c.t, bodies, snapshotBacklog)
	for i, body := range bodies {
		require.True(c.t, body == string(snapshotBody(i)), "message %d has another body", i)
	}
}

// requireKeepsItsData restarts an instance, which would rejoin if its snapshot were still corrupt.
func (c *snapshotCluster) requireKeepsItsData(in *instance) {
	until(c.t, "the snapshot is replaced", func() bool { return partsOf(in.node).host.LogStore().VerifySnapshots() == nil })
	in.stop()
	c.requireBacklog(c.run(in.cfg))
	require.NoDirExists(c.t, filepath.Join(in.cfg.Dir, datadir.RejoinFolder))
}

// blamed returns the nodes that an instance's problems of a kind name.
func blamed(in *instance, kind string) (nodes []uint64) {
	for _, p := range in.node.Report().Problems {
		if p.Kind == kind {
			nodes = append(nodes, p.Node)
		}
	}
	return nodes
}

func sendCorruptSnapshot(t *testing.T, part snapshotPart, route snapshotRoute) {
	fails := part.problem == "unreachable"
	failure := make(chan error, 1)
	c := newSnapshotCluster(t, func(cfg *replicate.Config) {
		cfg.KeepDamaged = part.keepDamaged
		seamsIn(cfg).SendsUnverified = route.unchecked
	})
	sender, witness := c.all[0], c.all[1]
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()

	sender.stop()
	if route.forwarded {
		c.fill(c.all[1:]...)
		seamsIn(&sender.cfg).NoBlocks = true
		c.prepare = func(cfg *replicate.Config) {
			seamsIn(cfg).HostConfig = func(hc *config.NodeHostConfig) { hc.Expert.FS = heldSnapshots{datadir.DragonboatFS, released} }
		}
	}
	if fails {
		sender.cfg.OnFailure = func(err error) { failure <- err }
	}
	sender = c.run(sender.cfg)
	c.prepare = nil
	c.await(3, sender, witness, c.all[2])

	cfg := c.config("")
	switch {
	case route.forwarded:
		c.requireBacklog(sender)
	case route.joiner:
		c.fill(sender, witness, c.all[2])
	default:
		cfg = c.all[2].cfg
		c.all[2].stop()
		c.fill(sender, witness)
	}
	groupID := uint64(queueGroup)
	if route.metadata {
		groupID = 1
	}
	c.lead(sender, groupID)
	c.corrupt(sender, groupID, part)

	seamsIn(&cfg).NoBlocks = route.wholeFile
	var receiver *instance
	var starting sync.WaitGroup
	var err error
	starting.Go(func() { receiver, err = c.try(cfg) })
	culprit := sender.node.Node()
	if part.problem != "" {
		until(t, "a problem names the sender", func() bool { return slices.Contains(blamed(witness, part.problem), culprit) })
	}
	release()
	if route.unchecked && part.problem == "disk_errors" && !part.keepDamaged { // as the problem says
		c.ok(sender.broker.Compact(ctxOf(t)))
	}
	starting.Wait()
	c.ok(err)
	c.requireBacklog(receiver)

	for _, in := range []*instance{witness, receiver} {
		for _, kind := range []string{"disk_errors", "stale_data", "rejoining"} {
			innocent := slices.DeleteFunc(blamed(in, kind), func(node uint64) bool { return node == culprit && kind == part.problem })
			require.Empty(t, innocent, kind)
		}
	}
	switch {
	case fails:
		require.ErrorIs(t, <-failure, replicate.ErrDamaged)
	case !part.keepDamaged:
		c.requireKeepsItsData(sender)
	}
}

// A sender that has not noticed cannot say that its snapshot is intact again, so the receiver's report ends by itself.
func TestReportOfACorruptSnapshotEnds(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		c := newSnapshotCluster(t, func(cfg *replicate.Config) { seamsIn(cfg).SendsUnverified = true })
		c.all[2].stop()
		c.fill(c.all[:2]...)
		c.lead(c.all[0], queueGroup)
		c.corrupt(c.all[0], queueGroup, snapshotParts[0])
		c.run(c.all[2].cfg)
		c.all[1].awaitProblem(t, "disk_errors", "a corrupt header")
		c.ok(c.all[0].broker.Compact(ctxOf(t)))
		c.all[1].awaitProblem(t, "disk_errors", "")
	})
}

// The scrub finds a snapshot that nobody needs, while the node can still replace it.
func TestScrubReplacesACorruptSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newSnapshotCluster(t, func(*replicate.Config) {})
		c.fill(c.all...)
		in := c.all[1]
		c.lead(c.all[0], queueGroup)
		partsOf(in.node).compaction.ScrubSnapshots(func() bool { return true })
		require.Equal(t, "ok", inspect.Stats(t, in.broker).Disk.State)

		c.corrupt(in, queueGroup, snapshotParts[0])
		partsOf(in.node).compaction.ScrubSnapshots(func() bool { return true })
		until(t, "a problem names the node", func() bool { return slices.Equal(blamed(c.all[0], "disk_errors"), []uint64{in.node.Node()}) })
		c.requireKeepsItsData(in)
	})
}

// A node that starts with a corrupt snapshot rejoins. It needs no flag file, which a crash may leave beside a snapshot.
func TestCorruptSnapshotAtAStart(t *testing.T) {
	t.Parallel()
	simulateCase(t, "the header", func(t *testing.T) {
		c := newSnapshotCluster(t, func(*replicate.Config) {})
		c.fill(c.all...)
		in := c.all[0]
		in.stop()
		c.corrupt(in, queueGroup, snapshotParts[0])
		c.requireBacklog(c.run(in.cfg))
		require.DirExists(t, filepath.Join(in.cfg.Dir, datadir.RejoinFolder))
	})
	simulateCase(t, "the flag file", func(t *testing.T) {
		c := newSnapshotCluster(t, func(*replicate.Config) {})
		c.fill(c.all...)
		in := c.all[0]
		folders, err := filepath.Glob(filepath.Join(in.cfg.Dir, "*", "*", "snapshot-part-*", "*", "snapshot-*"))
		c.ok(err)
		require.NotEmpty(t, folders)
		for _, folder := range folders {
			c.ok(os.WriteFile(filepath.Join(folder, "dragonboat.snapshot.message"), []byte("corrupt content"), 0o600))
		}
		c.requireKeepsItsData(in)
	})
}
