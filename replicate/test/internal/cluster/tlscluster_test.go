package cluster

import (
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Goal: the TLS procedures of docs/cluster/operate.md work, and credentials that cannot work are reported on both sides. Method: three
// nodes in this process. Package mtls tests each pair of credentials.

const otherSecret = "another+secret+for+tests+only+AAAAAAAAAAAAA="

func (c *cluster) shareSecret() {
	for i := range c.cfgs {
		c.cfgs[i].InsecureLoopback = false
		c.cfgs[i].Secret = testSecret
	}
}

// agree waits until all machines have the same state.
func agree(t *testing.T, ms []*enginetest.Machine) {
	t.Helper()
	until(t, "all nodes agree", func() bool { return ms[0].Hash() == ms[1].Hash() && ms[1].Hash() == ms[2].Hash() })
}

// certificateProblem returns the text of the problem that n has raised about a member.
func certificateProblem(n *replicate.Node, about uint64) string {
	for _, p := range partsOf(n).problems.All() {
		if p.Kind == problems.Certificate && p.Node == about {
			return p.Text
		}
	}
	return ""
}

func reports(t *testing.T, n *replicate.Node, about uint64, want string) {
	t.Helper()
	until(t, "a problem says "+want, func() bool {
		text := certificateProblem(n, about)
		return strings.Contains(text, want) && (text == "") == (want == "")
	})
}

// dialOnce makes from open a connection to another node, and returns the error of that.
func dialOnce(t *testing.T, from *replicate.Node, to replicate.Config) error {
	_, err := partsOf(from).transport.Call(t.Context(), to.RaftAddress, transport.Call{})
	return err
}

// Each step is a rolling restart, and after each restart all three nodes apply new commands.
func TestRollingCredentials(t *testing.T) { simulate(t, testRollingCredentials) }

func testRollingCredentials(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	c.secure(t)
	files := slices.Clone(c.cfgs)
	l.ok(c.start())
	logs, ms := c.openAll()
	stream := testkit.NewStream(t)
	for _, step := range []func(cfg *replicate.Config, pem replicate.Config){
		func(cfg *replicate.Config, _ replicate.Config) {
			cfg.Secret = testSecret + strings.Repeat("\n", int(cfg.NodeID-1))
		},
		func(cfg *replicate.Config, _ replicate.Config) {
			cfg.CAFile = ""
			cfg.CertFile = ""
			cfg.KeyFile = ""
		},
		func(cfg *replicate.Config, _ replicate.Config) {
			cfg.Secret = otherSecret
			cfg.PreviousSecret = testSecret
		},
		func(cfg *replicate.Config, pem replicate.Config) { *cfg = pem; cfg.Secret = otherSecret },
		func(cfg *replicate.Config, pem replicate.Config) { *cfg = pem },
	} {
		for i := range c.cfgs {
			l.ok(c.nodes[i].Close())
			ms[i] = enginetest.NewMachine()
			c.nodes[i] = nil
			step(&c.cfgs[i], files[i])
			l.ok(c.start())
			var err error
			logs[i], err = c.nodes[i].Open(l.ctx, 1, ms[i])
			l.ok(err)
			for j, other := range c.nodes {
				if j != i {
					l.ok(dialOnce(t, other, c.cfgs[i]))
					l.ok(dialOnce(t, c.nodes[i], c.cfgs[j]))
					l.equal("", certificateProblem(other, c.cfgs[i].NodeID))
				}
			}
			publish(t, stream, 3, logs)
			agree(t, ms)
		}
	}
}

func TestWrongSecret(t *testing.T) {
	t.Parallel()
	c, l := newCluster(t), newCallers(t)
	c.shareSecret()
	c.cfgs[2].Secret = otherSecret
	l.ok(c.start())
	for _, probe := range []string{"", "GET / HTTP/1.1\r\n\r\n"} {
		conn, err := net.Dial("tcp", c.cfgs[0].RaftAddress)
		l.ok(err)
		_, _ = io.WriteString(conn, probe)
		l.ok(conn.(*net.TCPConn).CloseWrite())
		_, _ = io.Copy(io.Discard, conn) // until the node hangs up
		_ = conn.Close()
	}
	logs, ms := c.openAll()
	publish(t, testkit.NewStream(t), 10, logs[:2])
	reports(t, c.nodes[2], 3, "fit those of no other member")
	for _, n := range c.nodes[:2] {
		reports(t, n, 3, "another secret")
		l.equal("", certificateProblem(n, 0), certificateProblem(n, 1), certificateProblem(n, 2))
	}
	l.equal("0", ms[2].Count())

	l.ok(c.nodes[2].Close())
	ms[2] = enginetest.NewMachine()
	c.nodes[2] = nil
	c.cfgs[2].Secret = testSecret
	l.ok(c.start())
	_, err := c.nodes[2].Open(l.ctx, 1, ms[2])
	l.ok(err)
	agree(t, ms)
	for _, n := range c.nodes {
		reports(t, n, 3, "")
	}
}

// In the middle of a move the PEM files hide a wrong secret, which would split the cluster in the next step.
func TestWrongSecretBehindFiles(t *testing.T) { simulate(t, testWrongSecretBehindFiles) }

func testWrongSecretBehindFiles(t *testing.T) {
	c := newCluster(t)
	c.secure(t)
	c.shareSecret()
	c.cfgs[2].Secret = otherSecret
	newCallers(t).ok(c.start())
	reports(t, c.nodes[0], 3, "only PreviousSecret or PEM files connect them")
	reports(t, c.nodes[2], 1, "only PreviousSecret or PEM files connect them")
}

// The CA is replaced while the nodes run, but node 3 keeps its old certificate for too long.
func TestNewCA(t *testing.T) { simulate(t, testNewCA) }

func testNewCA(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	c.secure(t)
	l.ok(c.start())
	logs, ms := c.openAll()
	stream, next := testkit.NewStream(t), testkit.NewCA(t)
	publish(t, stream, 10, logs)
	agree(t, ms)
	renew := func(cfg replicate.Config) {
		_, cert, key := next.Issue(t)
		l.ok(os.Rename(cert, cfg.CertFile))
		l.ok(os.Rename(key, cfg.KeyFile))
	}
	for _, cfg := range c.cfgs {
		old, err := os.ReadFile(cfg.CAFile)
		l.ok(err)
		l.ok(os.WriteFile(cfg.CAFile, append(old, next.PEM...), 0o600))
	}
	for _, cfg := range c.cfgs[:2] {
		renew(cfg)
	}
	for _, cfg := range c.cfgs[:2] {
		l.ok(os.WriteFile(cfg.CAFile, next.PEM, 0o600))
	}
	passes(2 * time.Second) // nodes read their files once a second
	reports(t, c.nodes[2], 3, "refuses the certificate of node 3")
	until(t, "a peer reports it", func() bool {
		return strings.Contains(certificateProblem(c.nodes[0], 3)+certificateProblem(c.nodes[1], 3), "add that CA")
	})
	before := ms[2].Count()
	publish(t, stream, 10, logs[:2])
	l.equal("true", ms[2].Count() == before)

	renew(c.cfgs[2])
	agree(t, ms)
	for _, n := range c.nodes {
		reports(t, n, 3, "")
	}
}

func TestStartChecksCertificate(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	c.secure(t)
	cfg := c.cfgs[0]
	cfg.RaftAddress = strings.Replace(cfg.RaftAddress, "127.0.0.1", "localhost", 1)
	cfg.Members = map[uint64]string{1: cfg.RaftAddress, 2: c.cfgs[1].RaftAddress}
	_, err := replicate.Start(cfg)
	l.is(err, bourse.ErrInvalid)
	l.equal("true false", strings.Contains(err.Error(), "subjectAltName=DNS:localhost"), datadir.Exists(cfg.Dir))

	delete(cfg.Members, 2) // a single node has always started with any certificate
	n, err := replicate.Start(cfg)
	l.ok(err)
	l.ok(n.Close())

	c.cfgs[1].CAFile, _, _ = testkit.NewCA(t).Issue(t) // the others' CAFile may have its CA, so this is only reported
	n, err = replicate.Start(c.cfgs[1])
	l.ok(err)
	defer n.Close()
	reports(t, n, 2, "cannot verify its own CertFile")
}

// recipe runs the shell commands of docs/cluster/operate.md that contain a word, and returns their directory.
func recipe(t *testing.T, word string, edit *strings.Replacer) string {
	if _, err := exec.LookPath("openssl"); err != nil || runtime.GOOS == "windows" {
		t.Skip("needs sh and openssl")
	}
	page, err := os.ReadFile(repositoryRoot + "/docs/cluster/operate.md")
	newCallers(t).ok(err)
	for _, block := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], word) {
			sh := exec.Command("sh", "-euc", edit.Replace(block[1]))
			sh.Dir = t.TempDir()
			if out, err := sh.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			return sh.Dir
		}
	}
	t.Fatalf("the page has no commands with %q", word)
	return ""
}

func TestRecipes(t *testing.T) {
	t.Parallel()
	c, l := newCluster(t), newCallers(t)
	dir := recipe(t, "ca.pem", strings.NewReplacer("a.example b.example", "localhost 127.0.0.1 ::1"))
	members := c.cfgs[0].Members
	members[1] = strings.Replace(members[1], "127.0.0.1", "localhost", 1)
	for i := range c.cfgs {
		cfg := &c.cfgs[i]
		cfg.InsecureLoopback = false
		cfg.RaftAddress = members[cfg.NodeID]
		own := filepath.Join(dir, hostport.Host(cfg.RaftAddress))
		cfg.CAFile = filepath.Join(dir, "ca.pem")
		cfg.CertFile = own + ".pem"
		cfg.KeyFile = own + ".key"
	}
	l.ok(c.start())
	logs, ms := c.openAll()
	publish(t, testkit.NewStream(t), 10, logs)
	agree(t, ms)
	for i, n := range c.nodes {
		l.equal("", certificateProblem(n, c.cfgs[i].NodeID))
	}

	secret, err := os.ReadFile(filepath.Join(recipe(t, "rand -base64", strings.NewReplacer()), "bourse.secret"))
	l.ok(err)
	cfg := loneConfig(t)
	cfg.InsecureLoopback = false
	cfg.Secret = string(secret)
	n, err := replicate.Start(cfg)
	l.ok(err)
	l.ok(n.Close())
}
