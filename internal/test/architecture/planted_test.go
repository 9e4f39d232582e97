//go:build ci || long

package architecture_test

// Goal: each rule finds the violations that it is meant for, and nothing else. Method: sources with one planted violation each, and sources
// that only resemble a violation.

import (
	"path"
	"strings"
	"testing"
)

// planted lists small sources. want is a part of the one finding that the rule must report, or clean if it must report none. A source
// without a package clause gets one.
var planted = []struct{ rule, path, text, want string }{
	{"steps", "replicate/node.go", `var _ = cmp.Or(begin(), os.RemoveAll(dir))`, "cmp.Or calls RemoveAll even after an error"},
	{"steps", "broker_test.go", `var _ = cmp.Or(err, wrap(im.writeIdentity()), f.Close())`, "cmp.Or calls writeIdentity"},
	{"steps", "broker.go", `var _ = cmp.Or(f.Sync(), f.Close(), checkName(n), changeError(a), setting("x"))`, clean},
	{"imports", "broker.go", `import "github.com/lni/dragonboat/v4"`, ". may not import github.com/lni/dragonboat/v4"},
	{"imports", "broker.go", `import "github.com/boursemq/bourse/replicate"`, ". may not import"},
	{"imports", "broker.go", `import "github.com/klauspost/compressor"`, ". may not import"},
	{"imports", "broker.go", `import "pgregory.net/rapid"`, ". may not import"},
	{"imports", "broker.go", `import "github.com/boursemq/bourse/internal/test/sim"`, "internal/test/sim is for tests only"},
	{"imports", "admin/signals.go", `import "` + modulePath + `/durable"`, "admin may not import"},
	{"imports", "internal/cli/signal.go", `import "` + modulePath + `/durable"`, "internal/cli may not import"},
	{"imports", "broker.go", `import . "strings"`, "dot import"},
	{"imports", "broker.go", `import "C"`, "cgo"},
	{"imports", "internal/payload/compress.go", `import ("github.com/klauspost/compress/s2"; "net/http")`, clean},
	{"imports", "internal/jobs/pool/work.go", `import "` + modulePath + `/internal/embedded/replica"`, "internal/jobs/pool may not import"},
	{"imports", "internal/embedded/broker.go", `import "` + modulePath + `"`, "internal/embedded may not import"},
	{"imports", "queue.go", `import "` + modulePath + `/internal/embedded/replica"`, ". may not import"},
	{"imports", "broker_test.go", `import ("pgregory.net/rapid"; "github.com/boursemq/bourse/internal/test/sim")`, clean},
	{"imports", "broker_test.go", `import "github.com/spf13/afero"`, ". may not import"},
	{"imports", "storage/wal.go", `import "github.com/boursemq/bourse"`, "storage may not import"},
	{"imports", "storage/wal.go", `import "github.com/google/btree"`, "storage may not import"},
	{"imports", "storage/wal.go", `import "github.com/boursemq/bourse/internal/wire"`, clean},
	{"imports", "storage/wal_test.go", `import "github.com/boursemq/bourse/storage"`, clean},
	{"imports", "internal/wire/wire.go", `import "github.com/boursemq/bourse/internal/invariant"`, "internal/wire may not import"},
	{"imports", "internal/test/brokertest/clock.go", `import "github.com/boursemq/bourse/internal/test/testenv"`, clean},
	{"imports", "flow/flow.go", `import "github.com/boursemq/bourse/internal/test/new/below"`, "is for tests only"},
	{"imports", "engine/engine.go", `import "github.com/boursemq/bourse/internal/test/enginetest"`, "is for tests only"},
	{"imports", "replicate/engine.go", `import "github.com/boursemq/bourse/replicate/internal/test/net"`, "is for tests only"},
	{"imports", "internal/test/new/new.go", `import "github.com/boursemq/bourse/internal/machine"`, clean},
	{"imports", "internal/test/new/new.go", `import "github.com/spf13/afero"`, "internal/test may not import"},
	{"imports", "internal/test/sim/sim.go", `import "github.com/boursemq/bourse/internal/machine"`, "internal/test/sim may not import"},
	{"imports", "replicate/engine.go", `import ("github.com/lni/dragonboat/v4"; "github.com/boursemq/bourse")`, clean},
	{"imports", "replicate/engine.go", `import "github.com/boursemq/bourse/bench"`, "replicate may not import"},
	{"imports", "examples/hello/main.go", `import "github.com/boursemq/bourse"`, clean},
	{"imports", "examples/hello/main.go", `import "github.com/boursemq/bourse/storage"`, "examples may not import"},
	{"imports", "bench/peers/nats.go", `import "github.com/nats-io/nats.go"`, clean},
	{"imports", "internal/machine/queue.go", `import "github.com/boursemq/bourse"`, "internal/machine may not import"},
	{"imports", "internal/machine/queue.go", `import "github.com/boursemq/bourse/storage"`, "internal/machine may not import"},
	{"imports", "internal/machine/queue.go", `import "github.com/boursemq/bourse/internal/route"`, clean},
	{"imports", "broker.go", `import "github.com/boursemq/bourse/internal/machine"`, ". may not import"},
	{"imports", "internal/model/ids.go", `import "github.com/boursemq/bourse/internal/machine"`, "internal/model may not import"},
	{"node names", "replicate/node.go", `var _ = f("without node %d", id)`, "shows the id of a node"},
	{"node names", "replicate/node.go", `var _ = warn("gone", "node", m.Node)`, "shows the id of a node"},
	{"node names", "replicate/node.go", `var _ = warn("node %s has %d", "node", name(m.Node))`, clean},
	{"replicate layers", "replicate/internal/group/log.go", `import "` + modulePath + `/replicate"`,
		"group may not import package replicate"},
	{"replicate layers", "replicate/internal/test/testkit/check.go", `import "` + modulePath + `/replicate"`,
		"test may not import package replicate"},
	{"replicate layers", "replicate/internal/transport/dial.go", `import "` + modulePath + `/replicate/internal/group"`,
		"transport may not import group"},
	{"replicate layers", "replicate/internal/health/report_test.go", `import "` + modulePath + `/replicate/internal/leaders"`,
		"health may not import leaders"},
	{"replicate layers", "replicate/internal/new/new.go", ``, "replicate/internal/new is in no layer"},
	{"replicate layers", "replicate/internal/members/table.go", `import "` + modulePath + `/replicate/internal/group"`, clean},
	{"replicate layers", "replicate/internal/group/log_test.go", `import "` + modulePath + `/replicate/internal/test/testkit"`, clean},

	{"pure files", "internal/model/time.go", `import "time"; var t = time.Now()`, "uses time.Now"},
	{"imports", "internal/route/topic.go", `import "github.com/boursemq/bourse/internal/machine"`, "internal/route may not import"},
	{"imports", "internal/route/topic.go", `import "github.com/boursemq/bourse/engine"`, clean},
	{"imports", "engine/engine.go", `import "github.com/boursemq/bourse/internal/machine"`, "engine may not import"},
	{"imports", "engine/engine.go", `import "github.com/boursemq/bourse/storage"`, "engine may not import"},
	{"imports", "storage/wal.go", `import "github.com/boursemq/bourse/internal/machine"`, "storage may not import"},
	{"imports", "cache/lru.go", ``, "folder cache is not in the layout"},
	{"imports", "storage/cache/lru.go", ``, "folder storage/cache is not in the layout"},

	{"pure files", "internal/machine/queue.go", `func f() { go f() }`, "go statement"},
	{"pure files", "internal/machine/queue.go", `var c chan int`, "channel"},
	{"pure files", "internal/machine/queue.go", `func f() { select {} }`, "select"},
	{"pure files", "internal/machine/queue.go", `func f(c C) { c <- 1 }`, "send"},
	{"pure files", "internal/machine/queue.go", `func f(c C) { <-c }`, "receive"},
	{"pure files", "internal/machine/queue.go", `import "sync"`, "imports sync"},
	{"pure files", "internal/machine/queue.go", `import "sync/atomic"`, "imports sync/atomic"},
	{"pure files", "internal/machine/queue.go", `import "math/rand/v2"`, "imports math/rand/v2"},
	{"pure files", "internal/machine/queue.go", `import "hash/maphash"`, "imports hash/maphash"},
	{"pure files", "internal/machine/queue.go", `import "log/slog"`, "imports log/slog"},
	{"pure files", "internal/machine/queue.go", `import "time"; var t = time.Now()`, "uses time.Now"},
	{"pure files", "internal/machine/queue.go", `import "time"; var t time.Time`, "uses time.Time"},
	{"pure files", "internal/machine/queue.go", `import clock "time"; var t = clock.Unix(0, 0)`, "uses time.Unix"},
	{"pure files", "internal/route/headers.go", `import "time"; var t = time.Now()`, "uses time.Now"},
	{"pure files", "internal/route/headers.go", `import "time"; var t time.Time = time.Unix(0, 1)`, clean},
	{"pure files", "internal/machine/queue.go", `import ("time"; "slices"); const d time.Duration = 3 * time.Hour`, clean},
	{"pure files", "broker.go", `import "sync"; func f() { go f() }`, clean},
	{"pure files", "internal/machine/queue_test.go", `import "os"`, clean},

	{"map order", "internal/machine/queue.go", `func f(m map[int]int) { for range m {} }`, "range over a map"},
	{"map order", "internal/machine/queue.go",
		`type set map[int]bool; type q struct { s set }; func (q *q) f() { for range q.s {} }`, "range over a map"},
	{"map order", "internal/machine/queue.go", `func f[M ~map[K]V, K comparable, V any](m M) { for range m {} }`, "range over a map"},
	{"map order", "internal/machine/queue.go", `import "maps"; func f(m map[int]int) { for range maps.Keys(m) {} }`, "maps.Keys"},
	{"map order", "internal/machine/queue.go",
		`import "maps"; func f(m map[int]int) { maps.DeleteFunc(m, func(k, v int) bool { return k > 1 }) }`, "maps.DeleteFunc"},
	{"map order", "internal/machine/queue.go",
		`import ("maps"; "slices"); func f(m map[int]int) { for range slices.Sorted(maps.Keys(m)) {} }`, clean},
	{"map order", "internal/machine/queue.go",
		`import ("maps"; "slices"); func f(m map[int]int) { s := slices.Collect(maps.Keys(m)); slices.Sort(s) }`, clean},
	{"map order", "internal/machine/queue.go",
		`import ("maps"; "slices"); func f(s []int, m map[int]int) { s = slices.AppendSeq(s, maps.Keys(m)); slices.Sort(s) }`, clean},
	{"map order", "internal/machine/queue.go",
		`import ("maps"; "slices"); func f(r []int, m map[int]int) { s := slices.Collect(maps.Keys(m)); slices.Sort(r); _ = s }`,
		"maps.Keys"},
	{"map order", "internal/machine/queue.go",
		`import "maps"; func f(m map[int]int) { _ = maps.Clone(m); clear(m); delete(m, 1); _ = m[1] }`, clean},
	{"map order", "internal/machine/queue.go",
		`func f[S ~[]E, E any](s S) { for range s {}; for range 3 {}; for range "s" {}; for range [2]int{} {} }`, clean},
	{"map order", "broker.go", `func f(m map[int]int) { for range m {} }`, clean},

	{"clock", "worker.go", `import "time"; var t = time.Now()`, "time.Now outside package clock"},
	{"clock", "storage/wal.go", `import "time"; var f = time.AfterFunc`, "time.AfterFunc outside package clock"},
	{"clock", "storage/clock.go", `import "time"; var f = time.Sleep`, "time.Sleep outside package clock"},
	{"clock", "internal/test/sim/sim.go", `import t "time"; var f = t.NewTicker`, "time.NewTicker outside package clock"},
	{"clock", "worker.go", `import "context"; var f = context.WithTimeoutCause`, "goes by the system's clock"},
	{"clock", "worker.go", `import "time"; const d = time.Second; var at time.Time; var b = at.After(at)`, clean},
	{"clock", "internal/clock/keeper.go", `import "time"; var t = time.Now()`, clean},
	{"clock", "internal/test/enginetest/call.go", `import "time"; var t = time.NewTimer`, clean},
	{"clock", "bench/run.go", `import "time"; var t = time.Now()`, clean},

	{"contract", "admin/overview.go", `var _ = x.(direct.ClusterNode)`, "asserts direct.ClusterNode"},
	{"contract", "internal/embedded/revival.go", `var _, _ = r.Log.Engine().(keepingLog)`, "asserts keepingLog"},
	{"contract", "replicate/engine.go", `var _, _ = first.Machine().(interface{ Joining() bool })`, "asserts interface{Joining() bool}"},
	{"contract", "broker.go", `func f() { switch e := b.engine.(type) { case *localengine.Engine, scrubber: } }`, "asserts scrubber"},
	{"contract", "replicate/engine.go", `func f() { switch x.(type) { case nil, logapi.Asker: } }`, "asserts logapi.Asker"},
	{"contract", "internal/direct/convert.go", `var _, _ = e.(ClusterNode); var _, _ = bodies.(logapi.Weighed)`, clean},
	{"contract", "replicate/engine.go", `var _, _ = p.(interface{ CanWait() bool }); var _, _ = c.Owner.(logapi.Proposal)`, clean},

	{"hooks", "internal/jobs/pool/suspend.go", `var UnackedOf func(delivery any) int`, "pool.UnackedOf is a hook"},
	{"hooks", "internal/clock/majority.go", `var Other = func() (broker interface{}) { return nil }`, "clock.Other is a hook"},
	{"hooks", "internal/backend/hooks.go", `var MessageOf func(message any) int`, clean},
	{"hooks", "internal/rabbitmq/amqpdefs/amqpdefs.go", `var Parse func(text []byte) error; var Warn func(string, ...any)`, clean},

	{"backend", "queue.go", `import "` + modulePath + `/internal/embedded"; var n *embedded.Broker`,
		"embedded.Broker goes around the backend"},
	{"backend", "stats.go",
		`import "` + modulePath + `/internal/machine"; var m *machine.Machine`, "machine.Machine is the state of a replica"},
	{"backend", "internal/jobs/pool/subscription.go",
		`import "` + modulePath + `/internal/machine"; var q *machine.Queue`, "machine.Queue is the state of a replica"},
	{"backend", "internal/backend/query.go",
		`import "` + modulePath + `/internal/machine"; var q *machine.Queue`, "machine.Queue is the state of a replica"},
	{"backend", "broker.go", `import "` + modulePath + `/internal/embedded"; var f = embedded.Open`, clean},
	{"backend", "internal/embedded/replica/apply.go", `import "` + modulePath + `/internal/machine"; var m *machine.Machine`, clean},

	{"file calls", "broker.go", `import "os"; var f = os.Open`, "os.Open outside storage/fs*.go"},
	{"file calls", "storage/wal.go", `import "os"; var f = os.Rename`, "os.Rename outside storage/fs*.go"},
	{"file calls", "storage/wal.go", `import "syscall"; var f = syscall.Fsync`, "syscall.Fsync outside storage/fs*.go"},
	{"file calls", "storage/wal.go", `import "path/filepath"; var f = filepath.Glob`, "filepath.Glob outside"},
	{"file calls", "broker.go", `import "os/exec"`, "os/exec outside"},
	{"file calls", "storage/errors.go", `import ("os"; "syscall"); var _, _ = os.ErrNotExist, syscall.ENOSPC`, clean},
	{"file calls", "storage/fs_unix.go", `import ("os"; "syscall"); var _, _ = os.OpenFile, syscall.Flock`, clean},
	{"file calls", "broker_test.go", `import "os"; var f = os.ReadFile`, clean},

	{"randomness", "broker.go", `import "math/rand/v2"`, "math/rand/v2 outside"},
	{"randomness", "examples/hello/main.go", `import "math/rand"`, "math/rand outside"},
	{"randomness", "internal/test/sim/sim.go", `import "math/rand/v2"`, clean},
	{"randomness", "queue_test.go", `import "math/rand/v2"`, clean},

	{"go.mod", "go.mod",
		"module " + modulePath + "\n\nrequire (\n\tgithub.com/lni/dragonboat/v4 v4.0.0 // indirect\n)", "dragonboat outside"},
	{"go.mod", "go.mod", "module " + modulePath + "\n\nrequire (\n\tgithub.com/spf13/afero v1.9.0\n)", "requires github.com/spf13/afero"},
	{"go.mod", "go.mod", "module " + modulePath + "\n\nrequire github.com/spf13/afero v1.9.0", "requires github.com/spf13/afero"},
	{"go.mod", "go.mod", "module github.com/other/bourse", "the module is not named"},
	{"go.mod", "bench/peers/go.mod",
		"module " + modulePath + "/bench/peers\n\nrequire github.com/lni/dragonboat/v4 v4.0.0", "dragonboat outside"},
	{"go.mod", "bench/peers/go.mod",
		"module " + modulePath + "/bench/peers\n\nrequire github.com/lni/dragonboat/v4 v4.0.0 // indirect", clean},
	{"go.mod", "replicate/go.mod", "module " + modulePath + "/replicate\n\nrequire github.com/lni/dragonboat/v4 v4.0.0", clean},
	{"go.mod", "go.mod",
		"module " + modulePath + "\n\nrequire (\n\tgithub.com/google/btree v1.1.3\n\tgolang.org/x/sys v0.1.0 // indirect\n)", clean},
}

const clean = ""

func TestArchitectureCatches(t *testing.T) {
	lookup, _ := exportData(t, "maps", "slices")
	violations := map[string]int{}
	for _, p := range planted {
		text := p.text
		if path.Ext(p.path) == ".go" && !strings.Contains(text, "package ") {
			text = "package bourse\n\n" + text + "\n"
		}
		s, err := newSource(p.path, text)
		if err != nil {
			t.Errorf("%s: %v", p.text, err)
			continue
		}
		if p.rule == "map order" {
			if err := typeCheck([]*source{s}, lookup); err != nil {
				t.Errorf("%s: %v", p.text, err)
				continue
			}
		}
		known := false
		for _, r := range rules {
			if r.name != p.rule {
				continue
			}
			known = true
			found := r.check(s)
			if p.want == clean && len(found) != 0 {
				t.Errorf("%s: %s: %s\nfound %q in a clean source", p.rule, p.path, p.text, found)
			}
			if p.want != clean && (len(found) != 1 || !strings.Contains(found[0], p.want)) {
				t.Errorf("%s: %s: %s\nfound %q, want %q", p.rule, p.path, p.text, found, p.want)
			}
		}
		if !known {
			t.Errorf("no rule is named %q", p.rule)
		}
		if p.want != clean {
			violations[p.rule]++
		}
	}
	for _, r := range rules {
		if violations[r.name] == 0 {
			t.Errorf("no violation of rule %q is planted", r.name)
		}
	}
}

// A pure file without type information must fail the check of map order, since its ranges cannot be checked.
func TestArchitectureNeedsTypes(t *testing.T) {
	s, err := newSource("internal/machine/queue.go", "package machine")
	if err != nil {
		t.Fatal(err)
	}
	if len(checkMapOrder(s)) != 1 {
		t.Error("a pure file without types passed")
	}
}
