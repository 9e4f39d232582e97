package replicate

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
)

// Goal: a Config that cannot work, or that would open a port to strangers, is refused by
// name; and Dragonboat is told every limit that it does not set itself.

const testSecret = "3q2+7wAAtest+only+AAAAyv66vgAAAAAAAAAAAAAAA="

func good(t *testing.T) Config {
	return Config{
		NodeID:           2,
		RaftAddress:      "127.0.0.1:7002",
		Members:          map[uint64]string{1: "127.0.0.1:7001", 2: "127.0.0.1:7002", 3: "localhost:7003"},
		Dir:              t.TempDir(),
		InsecureLoopback: true,
	}
}

func TestConfigRefused(t *testing.T) {
	if _, err := good(t).complete(); err != nil {
		t.Fatalf("a good Config: %v", err)
	}
	pem := filepath.Join(t.TempDir(), "x.pem")
	if err := os.WriteFile(pem, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	members := func(change func(map[uint64]string)) func(*Config) {
		return func(c *Config) { change(c.Members) }
	}
	for field, change := range map[string]func(*Config){
		"NodeID":            func(c *Config) { c.NodeID = 0 },
		"Groups":            func(c *Config) { c.Groups = MaxGroups + 1 },
		"Members, none":     func(c *Config) { c.Members = nil },
		"Members, not us":   func(c *Config) { c.NodeID = 9 },
		"Members, zero":     members(func(m map[uint64]string) { m[0] = "127.0.0.1:7009" }),
		"Members, twice":    members(func(m map[uint64]string) { m[3] = m[1] }),
		"Members, no port":  members(func(m map[uint64]string) { m[3] = "127.0.0.1" }),
		"Members, bad port": members(func(m map[uint64]string) { m[3] = "127.0.0.1:0" }),
		"Members, no host":  members(func(m map[uint64]string) { m[3] = ":7003" }),
		"Members, too many": members(func(m map[uint64]string) {
			m[4] = "a:1"
			m[5] = "b:1"
			m[6] = "c:1"
			m[7] = "d:1"
			m[8] = "e:1"
		}),
		"RaftAddress":              func(c *Config) { c.RaftAddress = "127.0.0.1:7001" },
		"Dir":                      func(c *Config) { c.Dir = "" },
		"RTT":                      func(c *Config) { c.RTT = time.Millisecond },
		"RTT, slow":                func(c *Config) { c.RTT = time.Minute },
		"RTT, odd":                 func(c *Config) { c.RTT = 20*time.Millisecond + 1 },
		"SnapshotBytes":            func(c *Config) { c.SnapshotBytes = 1 },
		"InsecureLoopback":         members(func(m map[uint64]string) { m[3] = "10.0.0.3:7003" }),
		"InsecureLoopback, a name": members(func(m map[uint64]string) { m[3] = "example.org:7003" }),
		"CAFile":                   func(c *Config) { c.InsecureLoopback = false },
		"CAFile, missing": func(c *Config) {
			c.InsecureLoopback = false
			c.CAFile = pem + "x"
		},
		"CertFile": func(c *Config) {
			c.InsecureLoopback = false
			c.CAFile = pem
		},
		"KeyFile": func(c *Config) {
			c.InsecureLoopback = false
			c.CAFile = pem
			c.CertFile = pem
		},
		"Secret, not wanted": func(c *Config) { c.Secret = testSecret },
		"Secret, short": func(c *Config) {
			c.InsecureLoopback = false
			c.Secret = testSecret[:31] + "\n"
		},
		"Secret, a path": func(c *Config) {
			c.InsecureLoopback = false
			c.Secret = pem
		},
		"Secret, only previous": func(c *Config) {
			c.InsecureLoopback = false
			c.PreviousSecret = testSecret
		},
		"PreviousSecret": func(c *Config) {
			c.InsecureLoopback = false
			c.Secret = testSecret
			c.PreviousSecret = "short"
		},
		"KeyFile, with Secret": func(c *Config) {
			c.InsecureLoopback = false
			c.Secret = testSecret
			c.CAFile = pem
			c.CertFile = pem
		},
		"KeyFile, not wanted": func(c *Config) { c.KeyFile = pem },
	} {
		c := good(t)
		change(&c)
		_, err := Start(c)
		var inv *bourse.InvalidError
		if !errors.As(err, &inv) || !errors.Is(err, bourse.ErrInvalid) {
			t.Errorf("%s: %v", field, err)
			continue
		}
		if want, _, _ := strings.Cut(field, ","); inv.Field != "Config."+want || strings.Contains(err.Error(), testSecret[:20]) {
			t.Errorf("%s: the error names %s: %v", field, inv.Field, err)
		}
	}
}

func TestLimitsAreSet(t *testing.T) {
	c, err := good(t).complete()
	if err != nil {
		t.Fatal(err)
	}
	r := rafthost.ReplicaConfig(5, c.NodeID)
	if !r.CheckQuorum || !r.PreVote || !r.OrderedConfigChange || r.Quiesce || r.SnapshotEntries != 0 {
		t.Errorf("Raft safety: %+v", r)
	}
	if r.ShardID != 5 || r.ReplicaID != 2 || r.ElectionRTT != 10 || r.HeartbeatRTT != 1 {
		t.Errorf("identity and clocks: %+v", r)
	}
	if r.MaxInMemLogSize != 64<<20 || MaxCommandBytes+group.MaxInFlightBytes >= r.MaxInMemLogSize {
		t.Errorf("MaxInMemLogSize is %d", r.MaxInMemLogSize)
	}
	if r.EntryCompressionType != 0 || r.CompactionOverhead == 0 {
		t.Errorf("log: %+v", r)
	}
	h := c.nodeHost()
	if h.MaxSendQueueSize != 64<<20 || h.MaxReceiveQueueSize != 64<<20 {
		t.Errorf("queues: %d, %d", h.MaxSendQueueSize, h.MaxReceiveQueueSize)
	}
	if h.DeploymentID < 2 || h.RTTMillisecond != 50 || h.MutualTLS || h.NotifyCommit || h.EnableMetrics || h.DefaultNodeRegistryEnabled {
		t.Errorf("host: %+v", h)
	}
	if l := h.Expert.LogDB; l.Shards != 1 || l.KVWriteBufferSize > 4<<20 || h.Expert.Engine.ExecShards%l.Shards != 0 {
		t.Errorf("LogDB: %+v, engine %+v", l, h.Expert.Engine)
	}
	rafthost.BridgeLogger(c.Logger)
	if err := h.Validate(); err != nil {
		t.Error(err)
	}
	if err := r.Validate(); err != nil {
		t.Error(err)
	}
	c.InsecureLoopback = false
	c.CAFile = "ca"
	c.CertFile = "cert"
	c.KeyFile = "key"
	if h := c.nodeHost(); !h.MutualTLS || h.CAFile != "ca" || h.CertFile != "cert" || h.KeyFile != "key" {
		t.Errorf("TLS: %+v", h)
	}
	other := c
	other.Cluster = "other"
	if other.nodeHost().DeploymentID == c.nodeHost().DeploymentID {
		t.Error("clusters of different names are the same deployment")
	}
}

func TestDirectory(t *testing.T) {
	c := newCluster(t)
	cfg := c.cfgs[0]
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	n := c.nodes[0]
	_ = c.nodes[1].Close()
	if _, err := Start(cfg); !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("a second start in the same directory: %v", err)
	}
	for range 2 {
		if err := n.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	}
	busy, err := net.Listen("tcp4", cfg.RaftAddress)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Start(cfg); err == nil || errors.Is(err, bourse.ErrStorage) {
		t.Errorf("start on a busy port: %v", err)
	}
	_ = busy.Close()
	moved := cfg
	moved.RaftAddress = c.cfgs[1].RaftAddress
	moved.NodeID = 2
	if _, err := Start(moved); !errors.Is(err, bourse.ErrForeignDir) {
		t.Errorf("start as another node: %v", err)
	}
	for _, nobodys := range []string{"lost+found", ".Trash-1000"} { // as on a volume of its own
		if err := os.Mkdir(filepath.Join(cfg.Dir, nobodys), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := datadir.Adopt(cfg.Dir); err != nil {
		t.Errorf("on a volume of its own: %v", err)
	}
	if err := os.CopyFS(filepath.Join(cfg.Dir, "photos"), fstest.MapFS{"a.jpg": {}}); err != nil {
		t.Fatal(err)
	}
	if _, err := Start(cfg); !errors.Is(err, bourse.ErrForeignDir) {
		t.Errorf("start beside a folder of somebody else: %v", err)
	}
}

// childDir is the directory of TestDirectoryChild.
const childDir = "BOURSE_NODE_DIR"

// TestDirectoryChild is not a test of its own.
func TestDirectoryChild(t *testing.T) {
	dir := os.Getenv(childDir)
	if dir == "" {
		t.Skip("runs in a process of its own")
	}
	cfg := good(t)
	cfg.Dir = dir
	cfg.RaftAddress = os.Getenv(childDir + "_ADDRESS")
	cfg.Members = map[uint64]string{cfg.NodeID: cfg.RaftAddress}
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Println("started")
	_, _ = io.Copy(io.Discard, os.Stdin) // until the parent has seen enough, or has ended
	_ = n.Close()
}

func TestDirectoryOfAnotherProcess(t *testing.T) {
	c := newCluster(t)
	cfg := c.cfgs[0]
	child := exec.Command(os.Args[0], "-test.run", "^TestDirectoryChild$")
	child.Env = append(os.Environ(), childDir+"="+cfg.Dir, childDir+"_ADDRESS="+cfg.RaftAddress)
	in, err1 := child.StdinPipe()
	out, err2 := child.StdoutPipe()
	if err := errors.Join(err1, err2, child.Start()); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() && lines.Text() != "started" {
		t.Log(lines.Text())
	}
	if _, err := Start(cfg); !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("start in the directory of another process: %v", err)
	}
	err := datadir.AdoptAs(cfg.Dir, "new-pod", func(func() error) error { return errors.New("the directory is changed") })
	if !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("the same on another host: %v", err)
	}
	_ = in.Close()
	for lines.Scan() { // Wait must come after the last line
	}
	if err := child.Wait(); err != nil {
		t.Error(err)
	}
}

// A node stays in the directory that it was started in, also if its path leads elsewhere later, and has it for itself.
func TestDirectoryBehindALink(t *testing.T) { simulate(t, testDirectoryBehindALink) }

func testDirectoryBehindALink(t *testing.T) {
	base := t.TempDir()
	at := func(name string) string { return filepath.Join(base, name) }
	if err := errors.Join(os.Mkdir(at("v1"), 0o700), os.Mkdir(at("v2"), 0o700), os.Symlink("v1", at("current"))); err != nil {
		t.Skip(err)
	}
	c := newCluster(t)
	c.cfgs[0].Dir = at("current/data")
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	other := c.cfgs[0]
	other.Dir = at("v1/data")
	if _, err := Start(other); !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("a second start by another path: %v", err)
	}
	if datadir.Claim(at("current/data")) {
		t.Error("a second claim by a path that is not resolved, as behind a mount")
	}
	if err := errors.Join(os.Symlink("v2", at("next")), os.Rename(at("next"), at("current"))); err != nil {
		t.Fatal(err)
	}
	if _, err := c.nodes[0].Open(t.Context(), 1, enginetest.NewMachine()); err != nil {
		t.Errorf("a group behind the switched link: %v", err)
	}
	if entries, err := os.ReadDir(at("v2")); err != nil || len(entries) > 0 {
		t.Errorf("in the directory of somebody else: %v, %v", entries, err)
	}
}
