//go:build ci || long

package architecture_test

// This file has the rules. Each function returns the violations of its rule in one file.

import (
	"go/ast"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// checkImports enforces the import directions of layout.
func checkImports(s *source) (found []string) {
	folder, ok := s.dir(), false
	for f := folder; ; f = path.Dir(f) {
		if entry, here := layout[f]; here && (f == folder || entry.below) {
			folder = f
			ok = true
			break
		}
		if f == "." {
			break
		}
	}
	if !ok {
		return []string{s.line(1, "folder %s is not in the layout", folder)}
	}
	entry := layout[folder]
	for _, spec := range s.file.Imports {
		p, _ := strconv.Unquote(spec.Path.Value)
		local := p
		if p == modulePath {
			local = "."
		} else if rest, ok := strings.CutPrefix(p, modulePath+"/"); ok {
			local = rest
		}
		foreign := local == p
		allowed := func(list []string) bool {
			return slices.ContainsFunc(list, func(a string) bool {
				// An entry for a package in internal/ does not cover the packages below it, since those are separate layers.
				below := strings.HasPrefix(local, a+"/") && a != "." && !strings.HasPrefix(a, "internal/")
				return local == a || below || a == "*" && foreign || a == "./..." && !foreign
			})
		}
		switch {
		case spec.Name != nil && spec.Name.Name == ".":
			found = append(found, s.at(spec.Pos(), "dot import of %s hides where names come from", p))
		case p == "C":
			found = append(found, s.at(spec.Pos(), "cgo: the library must build without a C compiler"))
		case !foreign && forTestsOnly(local):
			if !s.isTestCode() && s.dir() != local {
				found = append(found, s.at(spec.Pos(), "%s is for tests only", local))
			}
		case foreign && !strings.Contains(strings.Split(p, "/")[0], "."): // the standard library
		case allowed(entry.imports), s.isTest() && (allowed(entry.tests) || local == s.dir()):
		default:
			found = append(found, s.at(spec.Pos(), "%s may not import %s", folder, p))
		}
	}
	return found
}

// checkReplicateLayers enforces replicateLayers, in tests too. The helpers in replicate/internal/test are in no layer: any test may import
// them, and they may import any layer.
func checkReplicateLayers(s *source) (found []string) {
	const parts = "replicate/internal/"
	if !strings.HasPrefix(s.path, parts) {
		return nil
	}
	partOf := func(folder string) (name string, layer int) {
		name, _, _ = strings.Cut(strings.TrimPrefix(folder, parts), "/")
		return name, slices.IndexFunc(replicateLayers, func(names []string) bool { return slices.Contains(names, name) })
	}
	own, ownLayer := partOf(s.dir())
	if ownLayer < 0 && own != "test" {
		return []string{s.line(1, "%s%s is in no layer", parts, own)}
	}
	for _, spec := range s.file.Imports {
		p, _ := strconv.Unquote(spec.Path.Value)
		local := strings.TrimPrefix(p, modulePath+"/")
		switch other, layer := partOf(local); {
		case local == "replicate":
			found = append(found, s.at(spec.Pos(), "%s may not import package replicate", own))
		case strings.HasPrefix(local, parts) && own != "test" && other != own && layer >= ownLayer:
			found = append(found, s.at(spec.Pos(), "%s may not import %s, which is not in a lower layer", own, other))
		}
	}
	return found
}

// checkBackend makes the API and the handler pool reach queues only through package backend. Only the files that open a broker or a
// directory may name its implementation, and none may hold the state of a state machine.
func checkBackend(s *source) (found []string) {
	if s.isTest() || s.dir() != "." && !s.under("internal/jobs/pool", "internal/backend") {
		return nil
	}
	opens := slices.Contains([]string{"broker.go", "options.go", "backup.go"}, s.path)
	s.selectors(func(pkg, name string, pos token.Pos) {
		pkg = strings.TrimPrefix(pkg, modulePath+"/internal/")
		switch {
		case pkg == "machine" && (name == "Machine" || name == "Queue"):
			found = append(found, s.at(pos, "machine.%s is the state of a replica", name))
		case !opens && slices.Contains([]string{"embedded", "admit", "localengine", "offline/repair"}, pkg):
			found = append(found, s.at(pos, "%s.%s goes around the backend", pkg, name))
		}
	})
	return found
}

// checkPure keeps pure files from everything that could differ between two replicas, except
// the order of maps, which takes types to find: see checkMapOrder.
func checkPure(s *source) (found []string) {
	if !s.isPure() {
		return nil
	}
	for _, spec := range s.file.Imports {
		if p, _ := strconv.Unquote(spec.Path.Value); !slices.Contains(pureImports, p) {
			found = append(found, s.at(spec.Pos(), "pure file imports %s", p))
		}
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		what := ""
		switch n := n.(type) {
		case *ast.GoStmt:
			what = "a go statement"
		case *ast.ChanType:
			what = "a channel"
		case *ast.SendStmt:
			what = "a send"
		case *ast.SelectStmt:
			what = "a select"
		case *ast.UnaryExpr:
			if n.Op == token.ARROW {
				what = "a receive"
			}
		}
		if what != "" {
			found = append(found, s.at(n.Pos(), "pure file has %s", what))
		}
		return true
	})
	s.selectors(func(pkg, name string, pos token.Pos) {
		if pkg != "time" || slices.Contains(pureTime, name) {
			return
		}
		if (name == "Time" || name == "Unix" || name == "RFC3339Nano") && slices.Contains(calendarFiles, s.path) {
			return
		}
		found = append(found, s.at(pos, "pure file uses time.%s", name))
	})
	return found
}

// checkMapOrder keeps the random iteration order of maps out of pure files. They must iterate over slices.Sorted(maps.Keys(m)), or collect
// the keys into a slice and sort it in the next statement.
func checkMapOrder(s *source) (found []string) {
	if !s.isPure() {
		return nil
	}
	if s.info == nil {
		return []string{s.line(1, "pure file is not part of the build, so it has no types")}
	}
	sorted := map[token.Pos]bool{} // arguments of a sort
	ast.Inspect(s.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if f, ok := n.Fun.(*ast.SelectorExpr); ok && isName(f.X, "slices") && strings.HasPrefix(f.Sel.Name, "Sorted") {
				sorted[n.Args[0].Pos()] = true
			}
		case *ast.BlockStmt:
			for i := 1; i < len(n.List); i++ {
				if keys := collected(n.List[i-1], n.List[i]); keys != nil {
					sorted[keys.Pos()] = true
				}
			}
		case *ast.RangeStmt:
			if hasMap(s.info.TypeOf(n.X)) {
				found = append(found, s.at(n.Pos(), "range over a map in a pure file: its order is random"))
			}
		}
		return true
	})
	s.selectors(func(pkg, name string, pos token.Pos) {
		switch name {
		case "Clone", "Copy", "Equal":
			return
		}
		if pkg == "maps" && !sorted[pos] {
			found = append(found, s.at(pos, "maps.%s in a pure file, and not the argument of slices.Sorted: its order is random", name))
		}
	})
	return found
}

// collected returns seq if the two statements are, up to the names of the functions,
// s = slices.Collect(seq) or s = slices.AppendSeq(s, seq), and slices.Sort(s).
func collected(collect, sort ast.Stmt) ast.Expr {
	assign, ok := collect.(*ast.AssignStmt)
	if !ok || len(assign.Lhs) != 1 || len(assign.Rhs) != 1 {
		return nil
	}
	from := slicesCall(assign.Rhs[0], "Collect", "AppendSeq")
	expr, ok := sort.(*ast.ExprStmt)
	if !ok || from == nil {
		return nil
	}
	to := slicesCall(expr.X, "Sort", "SortFunc")
	if s, ok := assign.Lhs[0].(*ast.Ident); ok && to != nil && isName(to.Args[0], s.Name) {
		return from.Args[len(from.Args)-1]
	}
	return nil
}

// slicesCall returns e if it is a call of one of the functions of package slices.
func slicesCall(e ast.Expr, functions ...string) *ast.CallExpr {
	call, ok := e.(*ast.CallExpr)
	if !ok {
		return nil
	}
	if f, ok := call.Fun.(*ast.SelectorExpr); ok && isName(f.X, "slices") && slices.Contains(functions, f.Sel.Name) {
		return call
	}
	return nil
}

func isName(e ast.Expr, name string) bool {
	id, ok := e.(*ast.Ident)
	return ok && id.Name == name
}

// hasMap reports whether t is a map, or a type parameter that may be one.
func hasMap(t types.Type) bool {
	switch t := t.(type) {
	case nil:
		return false
	case *types.TypeParam:
		for e := range t.Constraint().Underlying().(*types.Interface).EmbeddedTypes() {
			if hasMap(e) {
				return true
			}
		}
		return false
	case *types.Union:
		for term := range t.Terms() {
			if hasMap(term.Type()) {
				return true
			}
		}
		return false
	}
	_, ok := t.Underlying().(*types.Map)
	return ok
}

// checkClock keeps the system clock behind the Clock interface. Programs are exempt, and so is replicate, whose Raft library reads the
// clock anyway. So are logging and remote, whose timeouts for log handlers and the network must follow real time.
func checkClock(s *source) (found []string) {
	if s.isTestCode() || s.under("internal/clock", "bench", "examples", "cmd", "internal/cli", "replicate", "internal/logging", "remote") {
		return nil
	}
	if s.path == "storage/fs_datasync_linux.go" || s.under("internal/diskhealth") { // they time the disk, which no test clock moves
		return nil
	}
	// Neither a database nor an object store stands still with a test clock.
	if s.under("outbox", "s3bucket") || s.path == "admin/internal/prometheus/outbox.go" {
		return nil
	}
	s.selectors(func(pkg, name string, pos token.Pos) {
		if pkg == "time" && slices.Contains(clockCalls, name) {
			found = append(found, s.at(pos, "time.%s outside package clock", name))
		}
		if pkg == "context" && (strings.HasPrefix(name, "WithTimeout") || strings.HasPrefix(name, "WithDeadline")) {
			found = append(found, s.at(pos, "context.%s goes by the system's clock, not by Options.Clock", name))
		}
	})
	return found
}

var errno = regexp.MustCompile(`^E[A-Z0-9]+$|^Errno$`)

// checkFileCalls keeps the file system behind storage.FS. Package replicate looks at the folder and the certificates
// that its Raft library opens by itself, and a socket cannot be simulated.
func checkFileCalls(s *source) (found []string) {
	home := s.dir() == "storage" && strings.HasPrefix(path.Base(s.path), "fs")
	program := s.under("cmd", "internal/cli", "examples", "bench", "admin/internal/refgen")
	clock := s.path == "remote/internal/client/suspended_linux.go" // its system calls read clocks
	sockets := strings.HasPrefix(s.path, "remote/socket") || s.under("internal/server/httplimit", "internal/server/openfiles")
	credentials := s.path == "s3bucket/sdk.go" // it explains the errors of a helper that the AWS SDK runs
	if home || clock || sockets || credentials || s.isTestCode() || program || s.under("replicate") {
		return nil
	}
	for _, spec := range s.file.Imports {
		switch p, _ := strconv.Unquote(spec.Path.Value); p {
		case "io/ioutil", "golang.org/x/sys/unix", "os/exec":
			found = append(found, s.at(spec.Pos(), "import of %s outside storage/fs*.go", p))
		}
	}
	s.selectors(func(pkg, name string, pos token.Pos) {
		calls := pkg == "os" && slices.Contains(fileCalls, name) || pkg == "syscall" && !errno.MatchString(name)
		walks := pkg == "path/filepath" && slices.Contains([]string{"EvalSymlinks", "Glob", "Walk", "WalkDir"}, name)
		if calls || walks {
			found = append(found, s.at(pos, "%s.%s outside storage/fs*.go", path.Base(pkg), name))
		}
	})
	return found
}

// checkRandomness confines math/rand to code that prints its seed.
func checkRandomness(s *source) (found []string) {
	// A client adds jitter to its reconnects.
	if s.isTestCode() || s.under("bench", "internal/test/sim", "remote/internal/client") {
		return nil
	}
	for _, spec := range s.file.Imports {
		if p, _ := strconv.Unquote(spec.Path.Value); p == "math/rand" || p == "math/rand/v2" {
			found = append(found, s.at(spec.Pos(), "import of %s outside tests, bench and internal/test/sim", p))
		}
	}
	return found
}

var requirement = regexp.MustCompile(`^\s*(?:require\s+)?([\w.-]+\.[\w.-]+/\S+)\s+v\S+(\s*// indirect)?`)

// checkGoMod keeps the Raft library in the module of its own, and the direct requirements of
// the root module to those that layout knows.
func checkGoMod(s *source) (found []string) {
	if path.Base(s.path) != "go.mod" {
		return nil
	}
	if want := path.Join(modulePath, s.dir()); !regexp.MustCompile(`(?m)^module ` + want + `$`).MatchString(s.text) {
		found = append(found, s.line(1, "the module is not named %s", want))
	}
	known := slices.Concat(linkedModules, testModules, []string{cliModule, matcherModule})
	n := 0
	for l := range strings.Lines(s.text) {
		n++
		runsCluster := s.dir() == "bench/peers" || s.dir() == "outbox/dbtest"
		throughReplicate := runsCluster && strings.Contains(l, "// indirect")
		if strings.Contains(l, "dragonboat") && s.dir() != "replicate" && !throughReplicate {
			found = append(found, s.line(n, "dragonboat outside replicate/go.mod"))
		}
		m := requirement.FindStringSubmatch(l)
		if s.dir() == "." && m != nil && m[2] == "" && !slices.Contains(known, m[1]) {
			found = append(found, s.line(n, "the root module requires %s", m[1]))
		}
	}
	return found
}
