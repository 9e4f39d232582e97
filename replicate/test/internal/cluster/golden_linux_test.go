package cluster

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/md5"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/bubble"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the directories of a cluster that a release has written are opened by every later release, whole. Method: an archive in
// testdata/golden has those of three nodes that were killed, with logs and snapshots, and the text beside it says what every queue
// held. The test unpacks a copy, starts three nodes on it, compares, and drains the queues. Both files are made by
//
//	go test -run TestGoldenCluster -golden.make NAME .
//
// on the release that they are of. A release that writes something new adds files under another name, and these stay.

var goldenMake = flag.String("golden.make", "", "write the golden directories of this release under this `name`")

// goldenHost stands for the name of the host in the archive. Dragonboat keeps its data in a folder of that name.
const goldenHost = "HOST"

// goldenStart is when the brokers that wrote the golden directories were opened, by their clock, and goldenLater when they are read.
var (
	goldenStart = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	goldenLater = goldenStart.Add(time.Hour)
)

// goldenCluster has fixed addresses, since these are part of the data. They are loopback addresses that nothing else uses.
func goldenCluster(t *testing.T, dir string, clock laterClock, absent ...int) *brokers {
	if testkit.NetworkOf(t) == nil {
		claimGoldenAddresses(t)
	}
	members := map[uint64]string{1: "127.83.71.1:26831", 2: "127.83.71.2:26832", 3: "127.83.71.3:26833"}
	return goldenClusterAt(t, dir, clock, members, absent...)
}

// claimGoldenAddresses makes processes that run these tests at the same time take turns. It holds one more port until the test ends.
func claimGoldenAddresses(t *testing.T) {
	const address = "127.83.71.1:26830"
	until(t, "no other process listens on "+address, func() bool {
		claim, err := net.Listen("tcp4", address)
		if err != nil {
			return false
		}
		t.Cleanup(func() { _ = claim.Close() })
		return true
	})
}

// goldenClusterAt starts the nodes and their brokers. absent has the indexes of those that stay down.
func goldenClusterAt(t *testing.T, dir string, clock laterClock, members map[uint64]string, absent ...int) *brokers {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	b.readdress(members[1], members[2], members[3])
	for i := range b.cfgs {
		cfg := &b.cfgs[i]
		cfg.Cluster = "golden"
		cfg.Dir = filepath.Join(dir, fmt.Sprint(cfg.NodeID))
		cfg.Groups = 3
		cfg.KeepLeaders = false
		if testkit.NetworkOf(t) == nil {
			cfg.RTT = bubble.Slowdown * 100 * time.Millisecond // so that a busy machine causes no elections
		}
	}
	for i := range b.nodes {
		if !slices.Contains(absent, i) {
			b.ok(b.startNode(i))
		}
	}
	var opened sync.WaitGroup
	for i, n := range b.nodes {
		if n == nil {
			continue
		}
		opened.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
			defer cancel()
			var err error
			b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: n, Clock: clock})
			if err != nil {
				t.Errorf("open broker %d: %v", i+1, err)
			}
		})
	}
	opened.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return b
}

// fillGolden brings a cluster into the state that the golden directories hold.
func fillGolden(t *testing.T, b *brokers) {
	ctx := context.Background()
	must := func(what string, f func(*bourse.Broker) error) {
		t.Helper()
		if err := b.leads(func(_ int, broker *bourse.Broker) error { return f(broker) }); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	day := 24 * time.Hour
	must("declare", func(b *bourse.Broker) error {
		return b.Declare(ctx,
			bourse.Exchange{Name: "events", Kind: bourse.Topic},
			bourse.Queue{Name: "plain"}, bourse.Queue{Name: "levels", Priorities: 5}, bourse.Queue{Name: "groups"},
			bourse.Queue{Name: "retries", Retry: bourse.Backoff{Min: 2 * time.Hour, Max: day}},
			bourse.Queue{Name: "times", TTL: day}, bourse.Queue{Name: "dedup", Dedup: bourse.Dedup{Window: 7 * day}},
			bourse.Queue{Name: "loans", AckDeadline: day}, bourse.Queue{Name: "updated", MaxRetries: 3},
			bourse.Queue{Name: "dies", AtomicSet: "set", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: "plain"}},
			bourse.Binding{Exchange: "events", Queue: "plain", Key: "order.#"},
			bourse.Schedule{Name: "yearly", Cron: "0 0 1 1 *", Message: bourse.Message{RoutingKey: "plain", Body: []byte("of a schedule")}},
		)
	})
	must("update", func(b *bourse.Broker) error { return b.Update(ctx, bourse.Queue{Name: "updated", MaxRetries: 7}) })
	text := bytes.Repeat([]byte("what compresses well "), 300)
	var all []bourse.Message
	for i := range 8 {
		all = append(all,
			bourse.Message{RoutingKey: "plain", Body: []byte{byte(i)}, Headers: map[string]any{"n": int64(i)}},
			bourse.Message{RoutingKey: "levels", Priority: uint8(i)},
			bourse.Message{RoutingKey: "groups", GroupID: string(rune('a' + i%2))},
			bourse.Message{RoutingKey: "retries"}, bourse.Message{RoutingKey: "loans"}, bourse.Message{RoutingKey: "dedup"},
			bourse.Message{RoutingKey: "updated", Body: text}, bourse.Message{RoutingKey: "times", TTL: 5 * time.Hour},
			bourse.Message{RoutingKey: "times", Delay: time.Duration(i+2) * time.Hour},
			to("dies"), bourse.Message{Exchange: "events", RoutingKey: "order.paid"})
	}
	for i, m := range all {
		m.ID = fmt.Sprint("golden ", i)
		m.Mandatory = true
		must("publish", func(b *bourse.Broker) error { return b.Publish(ctx, m) })
		if i == len(all)/2 { // what is behind it stays in the log
			snapshotAll(t, b)
		}
	}
	must("settle", func(b *bourse.Broker) error {
		s, err := b.Subscribe(ctx, "retries", bourse.SubscribeOptions{Prefetch: 2})
		if err != nil {
			return err
		}
		for _, settle := range []func(*bourse.Delivery) error{(*bourse.Delivery).Nack,
			func(d *bourse.Delivery) error { return d.AckSync(ctx) }} {
			d, err := s.Next(ctx)
			if err == nil {
				err = settle(d)
			}
			if err != nil {
				return err
			}
		}
		return s.Close()
	})
	must("hold", func(b *bourse.Broker) error { // the process is killed with these
		s, err := b.Subscribe(ctx, "loans", bourse.SubscribeOptions{Prefetch: 3})
		if err != nil {
			return err
		}
		for range 3 {
			if _, err := s.Next(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// goldenState is what every queue holds, as text. All queues are complete once the brokers that lead them have applied their logs.
func goldenState(t *testing.T, b *brokers) string {
	ctx := context.Background()
	var out strings.Builder
	for _, queue := range []string{"plain", "levels", "groups", "retries", "times", "dedup", "loans", "updated"} {
		var text strings.Builder
		err := b.leads(func(_ int, broker *bourse.Broker) error {
			s, err := broker.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 1}) // who leads it, and has opened a session
			if err != nil {
				return err
			}
			if err := s.Close(); err != nil {
				return err
			}
			text.Reset()
			for m, err := range broker.Browse(ctx, queue, bourse.BrowseOptions{}) {
				if err != nil {
					return err
				}
				_, _ = fmt.Fprintf(&text, "%s %v %q level %d group %q key %q headers %v failures %d", queue, m.State, m.ID, m.Level,
					m.GroupID, m.RoutingKey, m.Headers, m.Failures)
				if m.State == bourse.StateDelayed {
					_, _ = fmt.Fprintf(&text, " ready %s", m.ReadyAt.UTC().Format("2006-01-02 15:04"))
				}
				if !m.ExpiresAt.IsZero() {
					_, _ = fmt.Fprintf(&text, " expires %s", m.ExpiresAt.UTC().Format("2006-01-02 15:04"))
				}
				_, _ = fmt.Fprintf(&text, " body %d %x\n", len(m.Body), md5.Sum(m.Body))
			}
			return nil
		})
		if err != nil {
			t.Fatalf("browse %s: %v", queue, err)
		}
		out.WriteString(text.String())
	}
	return out.String()
}

// makeGolden has a process write the directories, which ends without closing anything, and packs what it leaves.
func makeGolden(t *testing.T, name string) {
	const env = "BOURSE_GOLDEN_DIR"
	if dir := os.Getenv(env); dir != "" {
		fillGolden(t, goldenCluster(t, dir, laterClock{goldenStart, time.Now()}))
		os.Exit(0)
	}
	dir := t.TempDir()
	child := exec.Command(os.Args[0], "-test.run", "^TestGoldenCluster$", "-golden.make", name)
	child.Env = append(os.Environ(), env+"="+dir)
	if out, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	packGolden(t, name, dir)
}

// packGolden writes the archive of the directories in dir.
func packGolden(t *testing.T, name, dir string) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	var packed bytes.Buffer
	zipped, err := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	to := tar.NewWriter(zipped)
	err = filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if e.Name() == "dragonboat.ds" {
			b = withoutHost(t, b)
		}
		path, err = filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		file := strings.ReplaceAll(filepath.ToSlash(path), "/"+host+"/", "/"+goldenHost+"/")
		if err := to.WriteHeader(&tar.Header{Name: file, Size: int64(len(b)), Mode: 0o600}); err != nil {
			return err
		}
		_, err = to.Write(b)
		return err
	})
	if err := errors.Join(err, to.Close(), zipped.Close()); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.MkdirAll("testdata/golden", 0o700),
		os.WriteFile(filepath.Join("testdata/golden", name+".tar.gz"), packed.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// withoutHost takes the name of the host out of the file in which Dragonboat notes whose directory it is.
func withoutHost(t *testing.T, b []byte) []byte {
	var s raftpb.RaftDataStatus
	if err := s.Unmarshal(b[8:]); err != nil {
		t.Fatal(err)
	}
	s.Hostname = ""
	b, err := s.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	sum := md5.Sum(b)
	return append(slices.Clone(sum[8:]), b...)
}

func unpackGolden(t *testing.T, name, dir string) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(filepath.Join("testdata/golden", name+".tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	zipped, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for from := tar.NewReader(zipped); ; {
		h, err := from.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(from)
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(strings.ReplaceAll(h.Name, "/"+goldenHost+"/", "/"+host+"/")))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, b, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// This test is not parallel. Its clusters on Pebble hold their elections in real time, and tests in virtual time would take the CPUs.
func TestGoldenCluster(t *testing.T) {
	if *goldenMake != "" {
		makeGolden(t, *goldenMake)
	}
	// The directories are of d38068a, and of the first releases with Config.Groups and Replace. Only the last has no Pebble. The others
	// run one after the other, since they listen on the same real ports.
	for _, name := range []string{"killed", "groups"} {
		t.Run(name, func(t *testing.T) { opensGolden(t, name) })
		t.Run(name+" without node 3", func(t *testing.T) {
			testenv.NotQuick(t)
			opensGolden(t, name, 2)
		})
	}
	simulateCase(t, "log", func(t *testing.T) { opensGolden(t, "log") })
	simulateCase(t, "log without node 1", func(t *testing.T) { opensGolden(t, "log", 0) })
	simulateCase(t, "log without node 3", func(t *testing.T) { opensGolden(t, "log", 2) })
}

func opensGolden(t *testing.T, name string, absent ...int) {
	const loanFailures = `key "loans" headers map[] failures `
	dir := dataDir(t)
	unpackGolden(t, name, dir)
	b := goldenCluster(t, dir, laterClock{goldenLater, time.Now()}, absent...)
	defer b.closeAll(t)
	if slices.Contains(absent, 0) { // node 1 has the unacked deliveries, and a stored lease of five minutes
		passes(5 * time.Minute)
	}
	c := newCallers(t, slices.DeleteFunc(slices.Clone(b.all), func(b *bourse.Broker) bool { return b == nil })...)
	if name != "killed" { // the unacked messages of the killed process are requeued when its node has joined again, or its lease ends
		c.awaitStats("loans", func(s bourse.QueueStats) bool { return s.Failed == 3 })
	}
	got, file := goldenState(t, b), filepath.Join("testdata/golden", name+".txt")
	if *goldenMake == name {
		if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if name == "killed" && strings.Contains(got, loanFailures+"1") {
		// Its three unacked messages are past their deadline. They fail if the time reaches their queue before its new leader's session.
		want = bytes.Replace(want, []byte(loanFailures+"0"), []byte(loanFailures+"1"), 3)
	}
	if got != string(want) {
		t.Errorf("the cluster holds\n%s\nwant\n%s", got, want)
	}
	if name == "killed" {
		extendGolden(t, b, c, got)
	}
	if absent == nil {
		awaitAllFeatures(t, b.nodes[0])
	}
	drainGolden(t, b, strings.Count(got, " ready \""))
}

// drainGolden acks n messages of all queues: the cluster goes on.
func drainGolden(t *testing.T, b *brokers, n int) {
	if n == 0 {
		t.Fatal("no message is ready")
	}
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
	defer cancel()
	for _, queue := range []string{"plain", "levels", "groups", "retries", "times", "dedup", "loans", "updated"} {
		err := b.leads(func(_ int, broker *bourse.Broker) error {
			for {
				d, err := broker.Get(ctx, queue)
				if errors.Is(err, bourse.ErrEmpty) {
					return nil
				}
				if err == nil {
					err = d.AckSync(ctx)
				}
				if err != nil {
					return err
				}
				n--
			}
		})
		if err != nil {
			t.Fatalf("drain %s: %v", queue, err)
		}
	}
	if n != 0 {
		t.Errorf("%d messages more were ready than could be had", n)
	}
}

// extendGolden declares a queue that the cluster's release did not know. The old queues stay as they are, and it works beside them.
func extendGolden(t *testing.T, b *brokers, c *callers, want string) {
	c.declare(bourse.Queue{Name: c.q, AtomicSet: "set", DeadLetter: bourse.DeadLetter{RoutingKey: "plain"}})
	c.equal(strings.TrimSpace(want), goldenState(t, b))
	c.put(to(c.q), "a")
	c.ok(c.get(c.q).Reject("bad"))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 })
	done, err := c.next().Replay(c.ctx, "plain", bourse.ReplayOptions{})
	c.equal("1 <nil>", done.Moved, err)
	c.drain(c.q, "a")
}
