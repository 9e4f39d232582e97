package replicate

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Goal: the transport loses no message to a node that has restarted, and takes none that is damaged or comes from a stranger. Method: two
// transports without Raft. TestLaggingReplica has this transport beside that of the library.

func numbered(n uint64, size int) pb.MessageBatch {
	m := pb.Message{From: 1, LogIndex: n, Entries: []pb.Entry{{Cmd: bytes.Repeat([]byte{byte(n)}, size)}}}
	return pb.MessageBatch{DeploymentId: Config{}.nodeHost().DeploymentID, SourceAddress: "127.0.0.1:1", Requests: []pb.Message{m}}
}

// rawTransport returns a transport without Raft, and the batches that it receives.
func rawTransport(t *testing.T, cfg Config) (*transport, <-chan pb.MessageBatch) {
	got := make(chan pb.MessageBatch, 10)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	tr := &transport{cfg: cfg}
	tr.Create(cfg.nodeHost(), func(b pb.MessageBatch) { got <- b }, nil)
	t.Cleanup(func() { _ = tr.Close() })
	return tr, got
}

// pinging returns a transport that has started.
func pinging(t *testing.T, cfg Config) (*transport, <-chan pb.MessageBatch) {
	tr, got := rawTransport(t, cfg)
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	return tr, got
}

// listening returns a transport that dials nobody. It is node 3, and takes numbered batches without a hello.
func listening(t *testing.T, cfg Config) (*transport, <-chan pb.MessageBatch) {
	cfg.Cluster = ""
	cfg.NodeID = 3
	cfg.Members = map[uint64]string{1: "127.0.0.1:1", 2: "127.0.0.2:1", 3: cfg.RaftAddress}
	tr, got := rawTransport(t, cfg)
	tr.attached.Store(true)
	if err := tr.listen(); err != nil {
		t.Fatal(err)
	}
	return tr, got
}

// secure gives all nodes certificates.
func (c *cluster) secure(t *testing.T) {
	authority := newCA(t)
	for i := range c.cfgs {
		c.cfgs[i].InsecureLoopback = false
		c.cfgs[i].CAFile, c.cfgs[i].CertFile, c.cfgs[i].KeyFile = authority.issue(t)
	}
}

func TestFirstMessageAfterRestart(t *testing.T) {
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].RTT = 0 // so that no attempt to connect is too early
	}
	c.secure(t)
	from, _ := pinging(t, c.cfgs[0])
	k := &link{t: from, ctx: t.Context(), to: from.remotes()[2]}
	defer k.Close()
	if err := k.SendMessageBatch(numbered(9, 1)); err != nil {
		t.Fatalf("the library is told that the node is down: %v", err)
	}
	for _, size := range []int{10, 100, frameKept + 1} {
		to, got := pinging(t, c.cfgs[1])
		for n := range uint64(2) {
			_ = k.SendMessageBatch(numbered(n, size))
			if k.line == nil {
				t.Fatal("the message was dropped")
			}
		}
		until(t, "both messages come", func() bool { return len(got) == 2 })
		for n := range uint64(2) {
			if b := <-got; b.Requests[0].LogIndex != n || bytes.Count(b.Requests[0].Entries[0].Cmd, []byte{byte(n)}) != size {
				t.Fatalf("message %d of %d bytes has changed", n, size)
			}
		}
		_ = to.Close()
		<-k.line.ended
	}
}

func TestStrangersAreNotHeard(t *testing.T) {
	c := newCluster(t)
	c.secure(t)
	to, got := listening(t, c.cfgs[0])
	_, certFile, keyFile := newCA(t).issue(t)
	strange, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	member, err := to.host.GetClientTLSConfig(c.cfgs[0].RaftAddress)
	if err != nil {
		t.Fatal(err)
	}
	for name, cert := range map[string]*tls.Certificate{
		"no TLS": nil, "no certificate": {}, "another CA": &strange, "member": &member.Certificates[0],
	} {
		conn, err := net.Dial("tcp", c.cfgs[0].RaftAddress)
		if err != nil {
			t.Fatal(err)
		}
		if cert != nil {
			secure := member.Clone()
			secure.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
			conn = tls.Client(conn, secure)
		}
		_ = conn.SetDeadline(time.Now().Add(patience))
		b, before := numbered(1, 1), len(got)
		_, _ = conn.Write(append((&frames{summed: true}).encode(frameMessages, &b, b.SizeUpperLimit()), farewell...))
		_, _ = io.Copy(io.Discard, conn) // until the node hangs up
		_ = conn.Close()
		if heard := len(got) > before; heard != (name == "member") {
			t.Errorf("%s: heard: %v", name, heard)
		}
	}
}

func TestFrameDamage(t *testing.T) {
	b := numbered(1, 10)
	good := (&frames{summed: true}).encode(frameMessages, &b, b.SizeUpperLimit())
	read := func(b []byte) error { _, _, err := (&frames{summed: true}).read(bytes.NewReader(b)); return err }
	if err := read(good); err != nil {
		t.Fatal(err)
	}
	for bit := range 8 * len(good) {
		bad := bytes.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		if read(bad) == nil || read(good[:bit/8]) == nil {
			t.Errorf("a frame is read that is flipped or cut at bit %d", bit)
		}
	}
}
