package replicate

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/transport"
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

func TestJoinConfigRefused(t *testing.T) {
	joining := Config{Dir: t.TempDir(), Listen: "127.0.0.1:7001", Join: []string{"127.0.0.1:7002"}, Expect: 3, InsecureLoopback: true}
	if _, err := joining.complete(); err != nil {
		t.Fatalf("a good Config: %v", err)
	}
	fixed := good(t)
	for name, change := range map[string]func(*Config){
		"Members": func(c *Config) { c.Members = fixed.Members },
		"NodeID":  func(c *Config) { c.NodeID = 1 },
		"NodeID, nothing is set": func(c *Config) {
			c.Join = nil
			c.Expect = 0
		},
		"RaftAddress":             func(c *Config) { c.RaftAddress = c.Listen },
		"Expect, none":            func(c *Config) { c.Expect = 0 },
		"Expect, negative":        func(c *Config) { c.Expect = -1 },
		"Expect, too many":        func(c *Config) { c.Expect = MaxMembers + 1 },
		"Join, none":              func(c *Config) { c.Join = nil },
		"Join, too many":          func(c *Config) { c.Join = slices.Repeat(c.Join, transport.MaxJoinAddresses+1) },
		"Join, no port":           func(c *Config) { c.Join = []string{"127.0.0.1"} },
		"Join, no host":           func(c *Config) { c.Join = []string{":7002"} },
		"Join, unspecified":       func(c *Config) { c.Join = []string{"0.0.0.0:7002"} },
		"Join, not loopback":      func(c *Config) { c.Join = []string{"127.0.0.1:7002", "192.0.2.1:7002"} },
		"Listen":                  func(c *Config) { c.Listen = "" },
		"Advertise, no port":      func(c *Config) { c.Advertise = "127.0.0.1" },
		"Advertise, unspecified":  func(c *Config) { c.Advertise = "[::]:7001" },
		"Advertise, not loopback": func(c *Config) { c.Advertise = "192.0.2.1:7001" },
		"Advertise, with Members": func(c *Config) { *c = fixed; c.Advertise = c.RaftAddress },
		"CertName, none": func(c *Config) {
			c.InsecureLoopback = false
			c.CAFile = "ca.pem"
		},
		"CertName, without files": func(c *Config) { c.CertName = "nodes.test" },
		"CertName, no host": func(c *Config) {
			c.InsecureLoopback = false
			c.CAFile = "ca.pem"
			c.CertName = "two words"
		},
		"CertName, with Members":     func(c *Config) { *c = fixed; c.CertName = "nodes.test" },
		"ReplaceAfter, short":        func(c *Config) { c.ReplaceAfter = time.Second },
		"ReplaceAfter, with Members": func(c *Config) { *c = fixed; c.ReplaceAfter = time.Hour },
		"Dir":                        func(c *Config) { c.Dir = "" },
	} {
		c := joining
		change(&c)
		_, err := c.complete() // and not Start, which would dial these addresses if a check were missing
		want, _, _ := strings.Cut(name, ",")
		if bad, ok := errors.AsType[*bourse.InvalidError](err); !ok || bad.Field != "Config."+want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestNameAndRestoreIDAreChecked(t *testing.T) {
	joining := Config{Dir: t.TempDir(), Listen: "127.0.0.1:7001", Expect: 1, InsecureLoopback: true}
	refused := func(cfg Config, field string) {
		t.Helper()
		_, err := cfg.complete()
		if bad, ok := errors.AsType[*bourse.InvalidError](err); !ok || bad.Field != field {
			t.Errorf("%q %q: %v", cfg.Name, cfg.RestoreID, err)
		}
	}
	for _, text := range []string{"two words", "a~1", "../up", "-flag", "ü", strings.Repeat("a", 64)} {
		named, restored := joining, joining
		named.Name = text
		restored.RestoreID = text
		refused(named, "Config.Name")
		refused(restored, "Config.RestoreID")
	}
	joining.Name = "123"
	refused(joining, "Config.Name")
	fixed := good(t)
	fixed.RestoreID = "1"
	refused(fixed, "Config.RestoreID")
}

func TestAddressForms(t *testing.T) {
	for _, twice := range [][2]string{{"Node:1", "node:1"}, {"[::1]:1", "[0:0::1]:1"}} {
		if (Config{Members: map[uint64]string{1: twice[0], 2: twice[1]}}).checkAddresses() == nil {
			t.Errorf("%q are taken for two addresses", twice)
		}
	}
	for listen, valid := range map[string][2]bool{ // with TLS, and without
		":7000": {true, false}, "0.0.0.0:7000": {true, false}, "[::]:7000": {true, false}, "10.0.0.1:7000": {true, false},
		"127.0.0.1:7000": {true, true}, "[::1]:7000": {true, true}, "localhost:7000": {true, true}, "7000": {}, ":0": {}, "a b:1": {},
	} {
		for i, want := range valid {
			bad, _ := errors.AsType[*bourse.InvalidError](Config{Listen: listen, InsecureLoopback: i == 1}.checkAddresses())
			if (bad == nil) != want || bad != nil && bad.Field != "Config.Listen" {
				t.Errorf("Listen %q, InsecureLoopback %v: %v", listen, i == 1, bad)
			}
		}
	}
}

func TestNewClustersHaveThreeReplicas(t *testing.T) {
	for _, c := range []struct{ expect, set, want int }{{3, 0, 3}, {4, 0, 3}, {5, 0, 5}, {1, 0, 0}, {1, 3, 3}, {3, EveryNode, 0}} {
		require.Equal(t, c.want, Config{Expect: c.expect, Replicas: c.set}.formingReplicas(), "%+v", c)
	}
}
