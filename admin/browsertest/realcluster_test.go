package browsertest

// Goal: the web UI, the CLI and the probes tell the truth about real nodes. Method: three processes of replicate/examples/probes, so that
// this module does not depend on the Raft library. One is killed, then another, and both come back, one without its data.

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/testenv"
)

var realCluster = flag.Bool("cluster", false, "run TestRealCluster, which builds a program of the module in replicate/")

// nodes are three processes on loopback. Each is addressed by its node id.
type nodes struct {
	t          *testing.T
	dir        string
	raft, http [4]string
	running    [4]*exec.Cmd
}

func buildNodes(t *testing.T) *nodes {
	n := &nodes{t: t, dir: t.TempDir()}
	for _, program := range [][2]string{{"../..", "./cmd/bourse"}, {"../../replicate", "./examples/probes"}} {
		build := exec.CommandContext(t.Context(), "go", "build", "-C", program[0], "-o", n.dir, program[1])
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	// These ports are below those that connections get, so none is taken while its node is down.
	port := 27000 + os.Getpid()%500*10
	free := func() string {
		for ; port < 32768; port++ {
			if l, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", port)); err == nil {
				port++
				l.Close()
				return l.Addr().String()
			}
		}
		t.Fatal("no port is free")
		return ""
	}
	for id := 1; id <= 3; id++ {
		n.raft[id] = free()
		n.http[id] = free()
		t.Cleanup(func() { n.kill(id) })
	}
	return n
}

func (n *nodes) start(id int) {
	args := []string{"-id", fmt.Sprint(id), "-dir", filepath.Join(n.dir, fmt.Sprint(id)), "-http", n.http[id]}
	node := exec.CommandContext(n.t.Context(), filepath.Join(n.dir, "probes"), append(args, n.raft[1:]...)...)
	node.Env = append(os.Environ(), "ADMIN_PASSWORD=s3cret")
	node.Stderr = &bytes.Buffer{}
	if err := node.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.running[id] = node
}

func (n *nodes) url(id int, path string) string { return "http://admin:s3cret@" + n.http[id] + path }

func (n *nodes) kill(id int) {
	if node := n.running[id]; node != nil {
		node.Process.Kill()
		node.Wait()
		n.t.Logf("node %d has logged:\n%s", id, node.Stderr)
		n.running[id] = nil
	}
}

// cli runs bourse against a path of a node, until it has that exit status and prints all the phrases.
func (n *nodes) cli(id int, path, args string, status int, phrases ...string) {
	n.t.Helper()
	var out []byte
	defer func() { n.t.Logf("bourse %s, at node %d:\n%s", args, id, out) }()
	pace := time.Tick(100 * time.Millisecond) // each attempt is a process
	testenv.Until(n.t, func() bool {
		<-pace
		cmd := exec.CommandContext(n.t.Context(), filepath.Join(n.dir, "bourse"), strings.Fields(args+" -at "+n.url(id, path))...)
		out, _ = cmd.CombinedOutput()
		for _, phrase := range phrases {
			if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), phrase) {
				return false
			}
		}
		return cmd.ProcessState.ExitCode() == status
	})
}

// ask makes a request to node 1, and returns the body if it has that status.
func (n *nodes) ask(method, path string, status int) string {
	n.t.Helper()
	request, _ := http.NewRequestWithContext(n.t.Context(), method, n.url(1, path), nil)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		n.t.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	equal(n.t, path+": "+string(body), response.StatusCode, status)
	return string(body)
}

func TestRealCluster(t *testing.T) {
	if !*realCluster {
		t.Skip(".ci/check admin/browser-cluster runs it")
	}
	n := buildNodes(t)
	n.start(1)
	n.cli(1, "", "cluster -probe live -wait 5m", 0)
	n.cli(1, "", "cluster -probe ready", 1, "not ready", "node 2 is down, node 3 is down")
	n.start(2)
	n.start(3)
	n.cli(1, "/admin", "cluster -wait 5m", 0, "ready: yes", "safe to stop: yes", "3 "+n.raft[3]+" up", "iB")
	n.ask("PUT", "/admin/queues/mail", http.StatusOK)
	p := openTab(t, n.url(1, "/admin/"), "#/cluster")
	p.see("main", "Members up 3 of 3", "Safe to stop yes", n.raft[3])
	p.picture("cluster-real-well")

	n.kill(3)
	p.see("main", "One more failure stops the cluster", "Node 3 is unreachable", "node 3 no lease", "node 3 down "+n.raft[3], "2 of 3")
	p.picture("cluster-real-one-down")
	p.visit("#/")
	p.see("main", "One more failure stops the cluster", "Node 3 is unreachable")
	p.picture("cluster-real-overview")
	p.click(".problems", "Inspect")
	p.see("main", "Members up")
	n.cli(1, "/admin", "cluster", 1, "ready: yes", "safe to stop: no", "error: at_risk:", "3 "+n.raft[3]+" down")
	n.cli(2, "/admin", "stats", 0, "error: at_risk: one more failure stops the cluster", "warning: unreachable:")
	n.cli(2, "", "cluster -probe ready", 0)
	n.cli(2, "", "cluster -probe safe-to-stop", 1, "node 3 is down")
	n.cli(3, "", "cluster -probe live", 1, "no answer")
	metrics := n.ask("GET", "/metrics", http.StatusOK)
	for _, series := range []string{`bourse_cluster_member_up{node="3"} 0`, `bourse_cluster_problem{kind="at_risk",node="0"} 1`} {
		equal(t, series, strings.Contains(metrics, series+"\n"), true)
	}

	n.kill(2)
	p.see("main", "Node 1 has no quorum", "Members up 0 of 3")
	n.ask("GET", "/health/live", http.StatusOK)
	equal(t, "an address in a probe", strings.Contains(n.ask("GET", "/health/ready", http.StatusServiceUnavailable), "127.0.0.1"), false)

	if err := os.RemoveAll(filepath.Join(n.dir, "3")); err != nil {
		t.Fatal(err)
	}
	n.start(3)
	n.cli(3, "", "cluster -probe live", 0)
	n.cli(1, "/admin", "cluster", 1, "warning: rejoining:", "3 "+n.raft[3]+" joining")
	n.cli(3, "/admin", "cluster", 1, "ready: no, node 3 does not vote yet", "1 "+n.raft[1]+" catching_up")
	n.start(2)
	n.cli(1, "", "cluster -probe safe-to-stop -wait 5m", 0)
	n.cli(3, "/admin", "cluster -json -wait 5m", 0, `"problems":[]`)
	p.see("main", "Members up 3 of 3")
}
