package bourse_test

// Goal: each rule of tidy_test.go finds what it is for, and nothing else. Method: sources
// with one planted violation each, and ones that only look like it.

import (
	"cmp"
	"path"
	"strings"
	"testing"
)

// planted is a small source, and a part of the one finding that the rule must make in it;
// clean if there is to be none. A source without a package clause gets one.
var planted = []struct{ rule, path, text, want string }{
	{"imports", "broker.go", `import "github.com/lni/dragonboat/v4"`, ". may not import github.com/lni/dragonboat/v4"},
	{"imports", "broker.go", `import "github.com/boursemq/bourse/replicate"`, ". may not import"},
	{"imports", "broker.go", `import "github.com/klauspost/compressor"`, ". may not import"},
	{"imports", "broker.go", `import "pgregory.net/rapid"`, ". may not import"},
	{"imports", "broker.go", `import "github.com/boursemq/bourse/internal/sim"`, "internal/sim is for tests only"},
	{"imports", "broker.go", `import . "strings"`, "dot import"},
	{"imports", "broker.go", `import "C"`, "cgo"},
	{"imports", "internal/payload/compress.go", `import ("github.com/klauspost/compress/s2"; "net/http")`, clean},
	{"imports", "internal/pool/work.go", `import "` + modulePath + `/internal/replica"`, "internal/pool may not import"},
	{"imports", "internal/node/node.go", `import "` + modulePath + `"`, "internal/node may not import"},
	{"imports", "queue.go", `import "` + modulePath + `/internal/replica"`, ". may not import"},
	{"imports", "broker_test.go", `import ("pgregory.net/rapid"; "github.com/boursemq/bourse/internal/sim")`, clean},
	{"imports", "broker_test.go", `import "github.com/spf13/afero"`, ". may not import"},
	{"imports", "storage/wal.go", `import "github.com/boursemq/bourse"`, "storage may not import"},
	{"imports", "storage/wal.go", `import "github.com/google/btree"`, "storage may not import"},
	{"imports", "storage/wal.go", `import "github.com/boursemq/bourse/internal/wire"`, clean},
	{"imports", "storage/wal_test.go", `import "github.com/boursemq/bourse/storage"`, clean},
	{"imports", "internal/wire/wire.go", `import "github.com/boursemq/bourse/internal/invariant"`, "internal/wire may not import"},
	{"imports", "internal/enginetest/suite.go", `import "github.com/boursemq/bourse"`, clean},
	{"imports", "internal/brokertest/clock.go", `import "github.com/boursemq/bourse/internal/patience"`, clean},
	{"imports", "internal/suites/doc.go", `import "github.com/boursemq/bourse/internal/brokertest"`, "is for tests only"},
	{"imports", "replicate/engine.go", `import ("github.com/lni/dragonboat/v4"; "github.com/boursemq/bourse")`, clean},
	{"imports", "replicate/engine.go", `import "github.com/boursemq/bourse/bench"`, "replicate may not import"},
	{"imports", "examples/hello/main.go", `import "github.com/boursemq/bourse"`, clean},
	{"imports", "examples/hello/main.go", `import "github.com/boursemq/bourse/storage"`, "examples may not import"},
	{"imports", "bench/peers/nats.go", `import "github.com/nats-io/nats.go"`, clean},
	{"imports", "internal/machine/queue.go", `import "github.com/boursemq/bourse"`, "internal/machine may not import"},
	{"imports", "internal/machine/queue.go", `import "github.com/boursemq/bourse/storage"`, "internal/machine may not import"},
	{"imports", "internal/machine/queue.go", `import "github.com/boursemq/bourse/internal/route"`, clean},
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
	{"map order", "internal/machine/queue.go", `type set map[int]bool; type q struct { s set }; func (q *q) f() { for range q.s {} }`, "range over a map"},
	{"map order", "internal/machine/queue.go", `func f[M ~map[K]V, K comparable, V any](m M) { for range m {} }`, "range over a map"},
	{"map order", "internal/machine/queue.go", `import "maps"; func f(m map[int]int) { for range maps.Keys(m) {} }`, "maps.Keys"},
	{"map order", "internal/machine/queue.go", `import "maps"; func f(m map[int]int) { maps.DeleteFunc(m, func(k, v int) bool { return k > 1 }) }`, "maps.DeleteFunc"},
	{"map order", "internal/machine/queue.go", `import ("maps"; "slices"); func f(m map[int]int) { for range slices.Sorted(maps.Keys(m)) {} }`, clean},
	{"map order", "internal/machine/queue.go", `import ("maps"; "slices"); func f(m map[int]int) { s := slices.Collect(maps.Keys(m)); slices.Sort(s) }`, clean},
	{"map order", "internal/machine/queue.go", `import ("maps"; "slices"); func f(s []int, m map[int]int) { s = slices.AppendSeq(s, maps.Keys(m)); slices.Sort(s) }`, clean},
	{"map order", "internal/machine/queue.go", `import ("maps"; "slices"); func f(r []int, m map[int]int) { s := slices.Collect(maps.Keys(m)); slices.Sort(r); _ = s }`, "maps.Keys"},
	{"map order", "internal/machine/queue.go", `import "maps"; func f(m map[int]int) { _ = maps.Clone(m); clear(m); delete(m, 1); _ = m[1] }`, clean},
	{"map order", "internal/machine/queue.go", `func f[S ~[]E, E any](s S) { for range s {}; for range 3 {}; for range "s" {}; for range [2]int{} {} }`, clean},
	{"map order", "broker.go", `func f(m map[int]int) { for range m {} }`, clean},

	{"clock", "worker.go", `import "time"; var t = time.Now()`, "time.Now outside package clock"},
	{"clock", "storage/wal.go", `import "time"; var f = time.AfterFunc`, "time.AfterFunc outside package clock"},
	{"clock", "storage/clock.go", `import "time"; var f = time.Sleep`, "time.Sleep outside package clock"},
	{"clock", "internal/sim/sim.go", `import t "time"; var f = t.NewTicker`, "time.NewTicker outside package clock"},
	{"clock", "worker.go", `import "context"; var f = context.WithTimeoutCause`, "goes by the system's clock"},
	{"clock", "worker.go", `import "time"; const d = time.Second; var at time.Time; var b = at.After(at)`, clean},
	{"clock", "internal/clock/keeper.go", `import "time"; var t = time.Now()`, clean},
	{"clock", "internal/enginetest/call.go", `import "time"; var t = time.NewTimer`, clean},
	{"clock", "bench/run.go", `import "time"; var t = time.Now()`, clean},

	{"backend", "queue.go", `import "` + modulePath + `/internal/node"; var n *node.Node`, "node.Node goes around the backend"},
	{"backend", "stats.go", `import "` + modulePath + `/internal/machine"; var m *machine.Machine`, "machine.Machine is the state of a replica"},
	{"backend", "internal/pool/lane.go", `import "` + modulePath + `/internal/machine"; var q *machine.Queue`, "machine.Queue is the state of a replica"},
	{"backend", "internal/backend/query.go", `import "` + modulePath + `/internal/machine"; var q *machine.Queue`, "machine.Queue is the state of a replica"},
	{"backend", "broker.go", `import "` + modulePath + `/internal/node"; var f = node.Open`, clean},
	{"backend", "internal/replica/apply.go", `import "` + modulePath + `/internal/machine"; var m *machine.Machine`, clean},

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
	{"randomness", "internal/sim/sim.go", `import "math/rand/v2"`, clean},
	{"randomness", "queue_test.go", `import "math/rand/v2"`, clean},

	{"no sleep in tests", "broker_test.go", `import "time"; var f = time.Sleep`, "time.Sleep in a test"},
	{"no sleep in tests", "internal/enginetest/call.go", `import "time"; var f = time.Sleep`, "time.Sleep in a test"},
	{"no sleep in tests", "broker_test.go", `import "time"; var d = time.Second`, clean},

	{"line length", "broker.go", "// " + strings.Repeat("x", 138), "141 columns, at most 140"},
	{"line length", "broker.go", "\t\t// " + strings.Repeat("é", 129), clean},
	{"line length", "broker.go", "\t\t// " + strings.Repeat("é", 130), "141 columns"},
	{"line length", "README.md", strings.Repeat("x", 141), "141 columns"},
	{"line length", "README.md", "| " + strings.Repeat("x", 141) + " |", clean},
	{"line length", "queue_test.go", "var t = []string{\n{" + strings.Repeat("1", 141) + "},\n}", clean},

	{"package comment", "storage/wal.go", "package storage", "no file of package storage has a package comment"},
	{"package comment", "storage/wal.go", "// Package storage keeps logs.\npackage storage", clean},
	{"package comment", "storage/wal_test.go", "package storage_test", clean},

	{"doc comments", "broker.go", "func Open() {}", "func Open: doc comment is missing"},
	{"doc comments", "broker.go", "// opens a broker.\nfunc Open() {}", "does not start with the name"},
	{"doc comments", "broker.go", "// Opening is this.\nfunc Open() {}", "does not start with the name"},
	{"doc comments", "broker.go", "// Open opens\nfunc Open() {}", "is not a sentence"},
	{"doc comments", "broker.go", "func (b *Broker[T]) Close() {}", "method Close: doc comment is missing"},
	{"doc comments", "broker.go", "type Broker struct{}", "type Broker: doc comment is missing"},
	{"doc comments", "broker.go", "// Log is a log.\ntype Log interface{ Sync() }", "method Sync: doc comment is missing"},
	{"doc comments", "broker.go", "const MaxBytes = 1", "value MaxBytes: doc comment is missing"},
	{"doc comments", "broker.go", "var (\nErrA = 1\n)", "value ErrA: doc comment is missing"},
	{"doc comments", "broker.go", "// Broker is one. Lock order: a, then b.\ntype Broker struct{}", "speaks of the inside to callers: Lock order"},
	{"doc comments", "broker.go", "// Open opens under shard.mu.\nfunc Open() {}", "speaks of the inside"},
	{"doc comments", "broker.go", "// Broker is one.\ntype Broker struct {\n// Lock order: a.mu, then b.mu.\nmu int\n}", clean},
	{"doc comments", "storage/wal.go", "func Open() {}", "func Open: doc comment is missing"},
	{"doc comments", "broker.go", "// Open opens a\n// broker: see there.\nfunc Open() {}\n\nfunc (e *E) Error() string { return `` }", clean},
	{"doc comments", "broker.go", "// A Broker is one.\ntype Broker struct{ Name string }\n\nfunc (b *shard) Close() {}\n\nfunc open() {}", clean},
	{"doc comments", "broker.go", "// Limits.\nconst (\nMaxA = 1\nMaxB = 2\n)\n\nconst (\nA = 1 // one\n\n// B is two.\nB = 2\n)", clean},
	{"doc comments", "internal/wire/wire.go", "func Open() {}", clean},

	{"left-over markers", "broker.go", "// TODO: this", "TODO without the number of an issue"},
	{"left-over markers", "broker_test.go", "/* that\nFIXME */", "FIXME without the number of an issue"},
	{"left-over markers", "broker.go", "// TODO(#17): this\n\n// TODOS are methods\n\nvar s = `XXX`", clean},

	{"machine paths", "broker.go", `var dir = "/tmp/bourse"`, "path of one machine"},
	{"machine paths", "README.md", "Run it in /home/me/bourse.", "path of one machine"},
	{"machine paths", "broker.go", `// see https://example.org/work/17 and ./tmp/x`, clean},
	{"machine paths", "broker_test.go", `var dir = "/tmp/bourse"`, clean},

	{"package names", "storage/wal.go", "package util", "package name util says nothing"},
	{"package names", "internal/mock/wal_test.go", "package wal", "folder name mock says nothing"},
	{"package names", "internal/wire/wire.go", "package wire", clean},

	{"go.mod", "go.mod", "module " + modulePath + "\n\nrequire (\n\tgithub.com/lni/dragonboat/v4 v4.0.0 // indirect\n)", "dragonboat outside"},
	{"go.mod", "go.mod", "module " + modulePath + "\n\nrequire (\n\tgithub.com/spf13/afero v1.9.0\n)", "requires github.com/spf13/afero"},
	{"go.mod", "go.mod", "module " + modulePath + "\n\nrequire github.com/spf13/afero v1.9.0", "requires github.com/spf13/afero"},
	{"go.mod", "go.mod", "module github.com/other/bourse", "the module is not named"},
	{"go.mod", "bench/peers/go.mod", "module " + modulePath + "/bench/peers\n\nrequire github.com/lni/dragonboat/v4 v4.0.0", "dragonboat outside"},
	{"go.mod", "bench/peers/go.mod", "module " + modulePath + "/bench/peers\n\nrequire github.com/lni/dragonboat/v4 v4.0.0 // indirect", clean},
	{"go.mod", "replicate/go.mod", "module " + modulePath + "/replicate\n\nrequire github.com/lni/dragonboat/v4 v4.0.0", clean},
	{"go.mod", "go.mod", "module " + modulePath + "\n\nrequire (\n\tgithub.com/google/btree v1.1.3\n\tgolang.org/x/sys v0.1.0 // indirect\n)", clean},

	{"map", "broker.go", ``, "the map in DESIGN.md has no row for it"},
	{"map", "internal/wire/wire.go", ``, "the map in DESIGN.md has no row for it"},
	{"map", "DESIGN.md", "| package | holds |\n|---|---|\n| `internal/gone/` | what was |", "the map names internal/gone, which is not there"},
	{"map", "broker_test.go", ``, clean},

	{"file maps", "storage/doc.go", "// Package storage.\n//   - doc.go: this\n//   - doc.go: that\npackage storage", "names doc.go twice"},
	{"file maps", "storage/doc.go", "// Package storage has no map.\npackage storage", clean},

	{"named files", "DESIGN.md", "A message is routed (internal/route/gone.go).", "there is no file internal/route/gone.go"},
	{"named files", "storage/doc.go", "// Package storage writes records (gone.go).\npackage storage", "there is no file gone.go"},
	{"named files", "storage/doc.go", "// Package storage has this (doc.go), and all of fs_*.go.\npackage storage", clean},
	{"named files", "storage/wal.go", "// gone.go\npackage storage", clean},
}

const clean = ""

func TestTidyCatches(t *testing.T) {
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
			found := r.check([]*source{s})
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

// An untyped pure file must not pass for one without a range over a map.
func TestTidyNeedsTypes(t *testing.T) {
	s, err := newSource("internal/machine/queue.go", "package machine")
	if err != nil {
		t.Fatal(err)
	}
	if len(checkMapOrder(s)) != 1 {
		t.Error("a pure file without types passed")
	}
}

// A map is about files that are there together, so one planted source does not show that a right map passes.
func TestTidyMap(t *testing.T) {
	const packages = "| package | holds |\n|---|---|\n| `engine/` | the seam |\n| `cmd/` | programs |\n\n"
	const engine = "// Package engine.\n//   - log.go, member.go: logs\npackage engine\n"
	for _, c := range []struct{ design, doc, want string }{
		{packages, engine, clean},
		{packages + "| `cmd/` | more |\n", engine, "the map has cmd twice"},
		{strings.Replace(packages, "cmd/", "./cmd/more/", 1), engine, "cmd/bourse/main.go:1: the map"},
		{packages, strings.Replace(engine, "log.go, ", "", 1), "engine/log.go:1: the file map in doc.go does not name it"},
	} {
		var files []*source
		for _, p := range []string{"DESIGN.md", "engine/doc.go", "engine/log.go", "engine/member.go", "cmd/bourse/main.go"} {
			s, err := newSource(p, cmp.Or(map[string]string{"DESIGN.md": c.design, "engine/doc.go": c.doc}[p], "package bourse\n"))
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, s)
		}
		found := append(checkMap(files), checkFileMaps(files)...)
		if c.want == clean && len(found) != 0 || c.want != clean && (len(found) == 0 || !strings.Contains(found[0], c.want)) {
			t.Errorf("found %q, want %q, with the maps\n%s%s", found, c.want, c.design, c.doc)
		}
	}
}
