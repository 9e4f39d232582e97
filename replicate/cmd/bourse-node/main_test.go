//go:build unix

package main

// Goal: with this program and the CLI alone, an operator can take a cluster through its life. Method: the test binary runs as either
// program in processes of its own, on loopback.

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

const secret = "a secret of the tests, which is long enough"

func TestMain(m *testing.M) {
	switch os.Getenv("BOURSE_TEST_PROGRAM") {
	case "bourse":
		cli.Main()
	case "bourse-node":
		main()
	}
	os.Exit(m.Run())
}

// process is a run of either program. Its stdout and stderr are merged.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	exited chan struct{}

	mu  sync.Mutex
	out bytes.Buffer
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

func (p *process) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.String()
}

// start runs a command line, whose arguments have no spaces.
func start(t *testing.T, format string, args ...any) *process {
	t.Helper()
	words := strings.Fields(fmt.Sprintf(format, args...))
	self, err := os.Executable()
	must(t, err)
	token, err := remote.NewToken(secret, "test")
	must(t, err)
	p := &process{t: t, cmd: exec.CommandContext(context.Background(), self, words[1:]...), exited: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), "BOURSE_TEST_PROGRAM="+words[0], "BOURSE_SECRET="+secret, "BOURSE_TOKEN="+token,
		"BOURSE_LOGIN=ops:password", "GORACE=atexit_sleep_ms=0")
	p.cmd.Stdout = p
	p.cmd.Stderr = p
	must(t, p.cmd.Start())
	go func() { _ = p.cmd.Wait(); close(p.exited) }() // the cleanup ends it and waits
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		<-p.exited
		if t.Failed() && words[1] == "serve" {
			t.Logf("%v:\n%s", words, p)
		}
	})
	return p
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (p *process) wait() int {
	testenv.Within(fmt.Sprint(p.cmd.Args[1:]), func() { <-p.exited })
	return p.cmd.ProcessState.ExitCode()
}

// ends requires an exit status, and output that matches pattern.
func (p *process) ends(status int, pattern string) {
	p.t.Helper()
	if got := p.wait(); got != status || !regexp.MustCompile(pattern).MatchString(p.String()) {
		p.t.Fatalf("%v: status %d, want %d and %q:\n%s", p.cmd.Args[1:], got, status, pattern, p)
	}
}

func (p *process) signal(s os.Signal) *process {
	must(p.t, p.cmd.Process.Signal(s))
	return p
}

// announced returns the value of a line that serve prints at its start.
func (p *process) announced(label string) string {
	p.t.Helper()
	testenv.Until(p.t, func() bool { return strings.Contains(p.String(), "\nreadiness: ") || chans.IsClosed(p.exited) })
	found := regexp.MustCompile(`(?m)^` + label + `: +(.*)$`).FindStringSubmatch(p.String())
	if found == nil {
		p.t.Fatalf("no line %q:\n%s", label, p)
	}
	return found[1]
}

// api is the value of -at for the HTTP API of a node.
func (p *process) api() string {
	return strings.Replace(p.announced("web UI"), "//", "//ops:password@", 1)
}

// shows waits until bourse cluster at this node succeeds with a line.
func (p *process) shows(line string) {
	p.t.Helper()
	var last *process
	defer func() { p.t.Log(last) }()
	pace := time.Tick(100 * time.Millisecond) // each attempt is a process
	testenv.Until(p.t, func() bool {
		<-pace
		last = start(p.t, "bourse cluster -at %s", p.api())
		missing := strings.Contains(line, ": start ") // too few voters are no healthy cluster
		return (last.wait() != 0) == missing && strings.Contains(last.String(), line)
	})
}

// site has directories and Raft addresses for nodes.
type site struct {
	t    *testing.T
	dir  string
	raft []string
}

// newSite takes ports below those that connections get, so that none is taken while its node is down.
func newSite(t *testing.T, nodes int) *site {
	s := &site{t: t, dir: t.TempDir()}
	for port := 12000 + os.Getpid()%500*10; len(s.raft) < nodes; port++ {
		if l, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", fmt.Sprint("127.0.0.1:", port)); err == nil {
			s.raft = append(s.raft, l.Addr().String())
			must(t, l.Close())
		}
	}
	return s
}

func (s *site) path(name any) string { return filepath.Join(s.dir, fmt.Sprint(name)) }

// options are those of node i of a cluster that begins with the first expect addresses.
func (s *site) options(dir any, i, expect int) string {
	return fmt.Sprintf("-dir %s -raft-listen %s -join %s -expect %d", s.path(dir), s.raft[i], strings.Join(s.raft[:expect], ","), expect)
}

func (s *site) serve(options string) *process {
	return start(s.t, "bourse-node serve -listen 127.0.0.1:0 -http 127.0.0.1:0 %s", options)
}

func (s *site) stoppedSingleProcess() string {
	dir := s.path("single")
	must(s.t, os.WriteFile(s.path("queues.json"), []byte(`{"queues":[{"name":"jobs","durable":true}]}`), 0o600))
	start(s.t, "bourse definitions import -create %s %s", s.path("queues.json"), dir).ends(0, "")
	start(s.t, "bourse publish %s jobs -id waiting body", dir).ends(0, "")
	return dir
}

func TestLifeOfACluster(t *testing.T) {
	s := newSite(t, 4)
	start(t, "bourse-node import %s %s", s.options(0, 0, 3), s.stoppedSingleProcess()).ends(0, "holds the first node")
	var nodes []*process
	for i := range 3 {
		nodes = append(nodes, s.serve(s.options(i, i, 3)))
	}
	nodes[1].shows("3 voters and 0 spares; 3 wanted")
	start(t, "bourse find waiting -at %s", nodes[2].announced("clients")).ends(0, "jobs")
	start(t, "bourse cluster -probe ready -at %s", strings.TrimSuffix(nodes[1].announced("readiness"), "/health/ready")).ends(0, "ready")
	start(t, "bourse cluster voters 4 -at %s", nodes[1].api()).ends(2, "voters")
	start(t, "bourse-node check %s", s.path(1)).ends(2, "in use")

	// A stop is no leave, and so the majority needs both other nodes.
	nodes[2].signal(syscall.SIGTERM).ends(0, "msg=stopped")
	testenv.Until(t, func() bool { return start(t, "bourse cluster -probe safe-to-stop -at %s", nodes[1].api()).wait() == 1 })
	start(t, "bourse cluster remove %s -at %s", s.raft[0], nodes[1].api()).ends(2, "would cost the majority")

	// A new machine takes the place of the stopped one, which learns that when it comes back.
	nodes = append(nodes, s.serve(s.options(3, 3, 3)+" -leave-on-stop 10m"))
	start(t, "bourse cluster remove %s -at %s", s.raft[2], nodes[1].announced("clients")).ends(0, "is removed")
	nodes[1].shows("3 voters and 0 spares; 3 wanted")
	back := s.serve(s.options(2, 2, 3) + " -name back")
	nodes[1].shows("3 voters and 1 spare; 3 wanted")
	start(t, "bourse cluster remove back -at %s", nodes[1].api()).ends(0, "node back at .* is removed")
	back.ends(0, "this node was removed")

	start(t, "bourse cluster voters 1 -at %s", nodes[3].announced("clients")).ends(0, "demotes 2 voters")
	start(t, "bourse cluster rebalance 1 -at %s", nodes[3].api()).ends(0, "1 replica")
	nodes[3].signal(syscall.SIGTERM).ends(0, "this node was removed")
	start(t, "bourse cluster remove %s -at %s", s.raft[0], nodes[1].api()).ends(0, "is removed")
	nodes[0].ends(0, "this node was removed")
	nodes[1].shows("1 voter and 0 spares; 1 wanted")
	start(t, "bourse find waiting -at %s", nodes[1].api()).ends(0, "jobs")
}

func TestStoppedNode(t *testing.T) {
	s := newSite(t, 1)
	serves := func(dir string) {
		node := s.serve(s.options(dir, 0, 1))
		node.shows("1 voter")
		start(t, "bourse find waiting -at %s", node.api()).ends(0, "jobs")
		node.signal(syscall.SIGINT).ends(0, "msg=stopped")
	}
	start(t, "bourse backup %s %s", s.stoppedSingleProcess(), s.path("single.tar")).ends(0, "")
	start(t, "bourse-node restore %s %s", s.options("node", 0, 1), s.path("single.tar")).ends(0, "holds the first node")
	serves("node")

	dir := s.path("node")
	start(t, "bourse check %s", dir).ends(2, "bourse-node")
	start(t, "bourse-node check %s", dir).ends(0, "jobs")
	start(t, "bourse-node dump -queue jobs %s", dir).ends(0, `^\{"queue":"jobs",.*"id":"waiting",.*"body":"body"\}\n$`)
	start(t, "bourse-node backup %s %s", dir, s.path("node.tar")).ends(0, "")
	start(t, "bourse restore %s %s", s.path("node.tar"), s.path("again")).ends(0, "")
	start(t, "bourse find %s waiting", s.path("again")).ends(0, "jobs")

	start(t, "bourse-node recover %s %s", s.options("new", 0, 1), dir).ends(2, "(?s)jobs.*nothing was written.*-yes")
	if entries, _ := os.ReadDir(s.path("new")); len(entries) > 0 {
		t.Fatalf("written without a confirmation: %v", entries)
	}
	start(t, "bourse-node recover -yes %s %s", s.options("new", 0, 1), dir).ends(0, "(?s)jobs.*holds the first node")
	serves("new")

	inPlace := s.options("new", 0, 1) + " -name web-0 -restore-id r1"
	start(t, "bourse-node restore %s -only-on web-1 %s", inPlace, s.path("node.tar")).ends(0, "nothing was done")
	start(t, "bourse-node restore %s -only-on web-0 %s", inPlace, s.path("node.tar")).ends(0, "has the data of the restore r1")
	start(t, "bourse-node restore %s %s", inPlace, s.path("deleted.tar")).ends(0, "joins the cluster with -restore-id r1")
	start(t, "bourse-node restore %s %s", s.options("new", 0, 1), s.path("deleted.tar")).ends(2, "deleted.tar")
	start(t, "bourse-node check %s", filepath.Join(s.path("new"), "replaced+before-r1")).ends(0, "jobs")
}

func TestRefusals(t *testing.T) {
	s := newSite(t, 1)
	options := s.options("node", 0, 1)
	s.serve("-dir "+s.path("node")).ends(2, "bourse-node: serve: name the nodes with -join")
	s.serve(options+" -rtt 1ms").ends(2, "-rtt: 1ms is not between")
	s.serve(options+" -leave-on-stop -1s").ends(2, "-leave-on-stop is -1s")
	s.serve(options+" -at x").ends(2, "see bourse-node help serve")
	start(t, "bourse-node import %s", options).ends(2, "too few arguments; usage: bourse-node import")
	start(t, "bourse-node check %s", s.path("none")).ends(2, "bourse-node: check: ")
	start(t, "bourse-node dump %s", s.dir).ends(2, "bourse-node: dump: ")
	start(t, "bourse-node mend").ends(2, `no command "mend"`)
	for _, c := range program.Commands {
		start(t, "bourse-node %s -h", c.Name).ends(0, regexp.QuoteMeta(c.Does))
	}
}
