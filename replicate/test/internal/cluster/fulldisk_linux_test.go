package cluster

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

const (
	volumeEnv    = "BOURSE_VOLUME_CHILD" // has the Config of a child, as JSON
	volumeQueues = 4
	volumeBody   = 1_000_000
)

// volumeChild serves these orders, and answers with a number or an error:
//
//	declare     declares the queues
//	fill N      sixteen publishers send until each gets ErrDiskFull, or N are sent; how many were confirmed
//	drain N     gets and acks N messages
//	small       publishes batches of small messages until ErrDiskFull; how many were confirmed
//	consume N   receives and acks N of these
func volumeChild(text string) {
	var cfg replicate.Config
	benchMust(json.Unmarshal([]byte(text), &cfg))
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	node, err := replicate.Start(cfg)
	benchMust(err)
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node, Logger: cfg.Logger})
	benchMust(err)
	body := make([]byte, volumeBody)
	_, _ = rand.Read(body)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var order string
		var n int64
		var count, begun atomic.Int64
		_, _ = fmt.Sscan(in.Text(), &order, &n)
		errs := make([]error, 16)
		switch order {
		case "declare":
			for q := range volumeQueues {
				errs[q] = b.Declare(ctx, bourse.Queue{Name: fmt.Sprint(q)})
			}
		case "fill":
			together(len(errs), func(i int) {
				for errs[i] == nil && begun.Add(1) <= n {
					errs[i] = b.Publish(ctx, bourse.Message{RoutingKey: fmt.Sprint(i % volumeQueues), Body: body})
					if errs[i] == nil {
						count.Add(1)
					} else if errors.Is(errs[i], bourse.ErrUnknownOutcome) { // on a slow machine this node lagged, and got a snapshot
						errs[i] = nil
					}
				}
				if errors.Is(errs[i], bourse.ErrDiskFull) {
					errs[i] = nil
				}
			})
		case "small":
			for batch := slices.Repeat([]bourse.Message{{RoutingKey: "0", Body: body[:20]}}, 250); errs[0] == nil; {
				errs[0] = b.PublishAtomic(ctx, batch)
				if errs[0] == nil {
					count.Add(int64(len(batch)))
				}
			}
			if errors.Is(errs[0], bourse.ErrDiskFull) {
				errs[0] = nil
			}
		case "consume":
			s, err := b.Subscribe(ctx, "0", bourse.SubscribeOptions{Prefetch: 1000})
			for benchMust(err); count.Load() < n; count.Add(1) {
				d, err := s.Next(ctx)
				benchMust(err)
				benchMust(d.Ack())
			}
			errs[0] = s.Close()
		case "drain":
			for q := 0; count.Load() < n && errs[0] == nil; q++ {
				if d, err := b.Get(ctx, fmt.Sprint(q%volumeQueues)); err == nil {
					errs[0] = d.AckSync(ctx)
					count.Add(1)
				} else if !errors.Is(err, bourse.ErrEmpty) {
					errs[0] = err
				}
			}
		}
		if err := errors.Join(errs...); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(count.Load())
		}
	}
	os.Exit(0)
}

type volumeNode struct {
	t      *testing.T
	test   string // that which runs the child
	cfg    replicate.Config
	volume string
	log    string
	cmd    *exec.Cmd
	in     io.Writer
	out    *bufio.Scanner
}

func startVolumes(t *testing.T, bytes ...int) []*volumeNode {
	var nodes []*volumeNode
	for i, cfg := range newCluster(t).cfgs {
		n := &volumeNode{t: t, test: "TestFullVolumes", cfg: cfg, volume: t.TempDir(), log: filepath.Join(t.TempDir(), "log")}
		if err := syscall.Mount("tmpfs", n.volume, "tmpfs", 0, fmt.Sprint("size=", bytes[i])); err != nil {
			t.Skip("no volume can be mounted:", err)
		}
		t.Cleanup(func() {
			n.kill()
			if text, _ := os.ReadFile(n.log); t.Failed() {
				t.Logf("node %d:\n%s", cfg.NodeID, text[max(len(text)-6000, 0):])
			}
			if err := syscall.Unmount(n.volume, syscall.MNT_DETACH); err != nil {
				t.Error(err)
			}
		})
		n.cfg.Dir = filepath.Join(n.volume, "data")
		n.start()
		nodes = append(nodes, n)
	}
	nodes[0].ask("declare")
	return nodes
}

func (n *volumeNode) start() {
	args, err := json.Marshal(n.cfg)
	benchMust(err)
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	benchMust(err)
	defer log.Close()
	n.cmd = exec.Command(os.Args[0], "-test.run=^"+n.test+"$")
	n.cmd.Env = append(os.Environ(), volumeEnv+"="+string(args), "GOTRACEBACK=none")
	n.cmd.Stderr = log
	n.in, err = n.cmd.StdinPipe()
	benchMust(err)
	out, err := n.cmd.StdoutPipe()
	benchMust(err)
	n.out = bufio.NewScanner(out)
	benchMust(n.cmd.Start())
}

// kill fails the test if the process has ended by itself.
func (n *volumeNode) kill() {
	if n.cmd == nil {
		return
	}
	_ = n.cmd.Process.Kill()
	_ = n.cmd.Wait()
	if n.cmd.ProcessState.Exited() {
		n.t.Errorf("node %d has ended by itself: %v", n.cfg.NodeID, n.cmd.ProcessState)
	}
	n.cmd = nil
}

// try gives an order. If it fails it kills the node, so that no order waits for ever.
func (n *volumeNode) try(order ...any) (count int, err error) {
	process := n.cmd.Process
	defer time.AfterFunc(hangTimeout, func() { _ = process.Kill() }).Stop()
	fmt.Fprintln(n.in, order...)
	if !n.out.Scan() {
		return 0, fmt.Errorf("node %d has ended at %v", n.cfg.NodeID, order)
	}
	if _, err := fmt.Sscan(n.out.Text(), &count); err != nil {
		return 0, fmt.Errorf("node %d at %v: %s", n.cfg.NodeID, order, n.out.Text())
	}
	return count, nil
}

func (n *volumeNode) ask(order ...any) int {
	n.t.Helper()
	count, err := n.try(order...)
	if err != nil {
		n.t.Fatal(err)
	}
	return count
}

// flood has all nodes publish at once until they are refused, and returns how many messages were confirmed.
func flood(t *testing.T, nodes ...*volumeNode) int {
	t.Helper()
	var sum atomic.Int64
	results := make(chan error, len(nodes))
	for _, n := range nodes {
		go func() { // ends with the node at the latest
			count, err := n.try("fill", 1000)
			sum.Add(int64(count))
			results <- err
		}()
	}
	for range nodes {
		if err := <-results; err != nil {
			t.Fatal(err)
		}
	}
	return int(sum.Load())
}

func (n *volumeNode) free() int64 {
	var s syscall.Statfs_t
	benchMust(syscall.Statfs(n.volume, &s))
	return int64(s.Bavail) * int64(s.Bsize)
}

// fillVolume does what another program would that takes all free space.
func (n *volumeNode) fillVolume() {
	f, err := os.OpenFile(filepath.Join(n.volume, "other"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	benchMust(err)
	defer f.Close()
	for b := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(b)
	}
}

func (n *volumeNode) said(text string) bool {
	log, err := os.ReadFile(n.log)
	return err == nil && strings.Contains(string(log), text)
}

// resumes waits until the node has published a message, and takes that out again.
func (n *volumeNode) resumes() {
	n.t.Helper()
	until(n.t, "publishing resumes", func() bool { return n.ask("fill", 1) == 1 })
	n.ask("drain", 1)
}

func TestFullVolumes(t *testing.T) {
	testenv.NotQuick(t)
	if text := os.Getenv(volumeEnv); text != "" {
		volumeChild(text)
	}
	const volume = 200_000_000
	t.Parallel()
	t.Run("Backlog", func(t *testing.T) {
		nodes := startVolumes(t, volume, volume, volume)
		for round := range sized(1, 5) {
			confirmed := flood(t, nodes...)
			t.Logf("round %d: %d messages fit; %d bytes are free", round, confirmed, nodes[0].free())
			if confirmed < 60 { // about 85 do, less what a leader had stored in vain when it was deposed
				t.Fatalf("only %d messages fit", confirmed)
			}
			nodes[2].kill()
			nodes[2].start()
			nodes[2].ask("drain", confirmed)
			for _, n := range nodes {
				until(t, "the space comes back", func() bool { return n.free() > volume/2 })
				n.resumes()
			}
		}
	})
	if !*long {
		return
	}
	t.Run("SmallMessages", func(t *testing.T) { // their acks and snapshots are about as large as they are
		nodes := startVolumes(t, volume, volume, volume)
		confirmed := nodes[0].ask("small")
		t.Logf("%d messages fit; %d bytes are free", confirmed, nodes[0].free())
		nodes[1].ask("consume", confirmed)
		for _, n := range nodes {
			n.resumes()
		}
	})
	t.Run("FilledByOthers", func(t *testing.T) {
		nodes := startVolumes(t, volume, volume, volume)
		confirmed := nodes[0].ask("fill", 60)
		for range 4 {
			for _, n := range nodes {
				n.fillVolume()
				n.kill()
				n.start()
			}
			for _, n := range nodes {
				if got := n.ask("fill", 1); got != 0 {
					t.Fatal("a full disk has taken a message")
				}
				confirmed -= n.ask("drain", 1)
			}
		}
		nodes[1].ask("drain", confirmed)
		for _, n := range nodes {
			until(t, "the space comes back", func() bool { return n.free() > 16<<20 })
			benchMust(os.Remove(filepath.Join(n.volume, "other")))
		}
		nodes[0].resumes()
	})
	t.Run("OneSmall", func(t *testing.T) {
		nodes := startVolumes(t, 3*volume, 3*volume, volume)
		confirmed := flood(t, nodes[:2]...)
		if confirmed < volume/volumeBody || !nodes[2].said("this node is degraded") {
			t.Fatalf("%d messages fit, or the small node has not reported that it is degraded", confirmed)
		}
		nodes[2].kill()
		nodes[2].start()
		nodes[0].ask("drain", confirmed)
		nodes[2].resumes()
	})
	t.Run("OneSmallOneDead", func(t *testing.T) {
		nodes := startVolumes(t, 3*volume, 3*volume, volume)
		nodes[1].kill()
		confirmed := flood(t, nodes[0])
		if confirmed < 60 || confirmed > 120 {
			t.Fatalf("%d messages fit", confirmed)
		}
		nodes[2].ask("drain", confirmed)
		nodes[0].resumes()
	})
}

func TestFilesAreWrittenOnAFullVolume(t *testing.T) {
	n := &volumeNode{volume: t.TempDir()}
	if err := syscall.Mount("tmpfs", n.volume, "tmpfs", 0, "size=4m"); err != nil {
		t.Skip("no volume can be mounted:", err)
	}
	defer func() { benchMust(syscall.Unmount(n.volume, syscall.MNT_DETACH)) }()
	if !datadir.Claim(n.volume) {
		t.Fatal("the directory is in use")
	}
	defer datadir.Unclaim(n.volume)
	benchMust(datadir.MkdirAll(filepath.Join(n.volume, datadir.LogFolder)))
	datadir.FillBallast(n.volume, 2<<20)
	n.fillVolume()
	if err := datadir.MarkDamaged(n.volume, "a reason"); err != nil {
		t.Errorf("a file of the node: %v", err)
	}
	n.fillVolume()
	f, err := datadir.DragonboatFS.Create(filepath.Join(n.volume, "snapshot"))
	benchMust(err)
	defer f.Close()
	if _, err := f.Write(make([]byte, 1<<20)); err != nil {
		t.Errorf("a file of Dragonboat: %v", err)
	}
}
