package transport

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the transport loses no message to a node that has restarted, and takes none that is corrupt or comes from a stranger. Method: two
// transports without Raft.

func TestFirstMessageAfterRestart(t *testing.T) {
	c := newTrioConfig(t)
	for i := range c.cfgs {
		c.cfgs[i].RTT = 0 // so that no attempt to connect is too early
	}
	c.secure(t)
	from, _ := pinging(t, c.cfgs[0])
	k := &sender{t: from, ctx: t.Context(), to: from.remotes()[2]}
	defer k.Close()
	if err := k.SendMessageBatch(numbered(9, 1)); err != nil {
		t.Fatalf("Dragonboat is told that the node is down: %v", err)
	}
	for _, size := range []int{10, 100, MaxKeptBuffer + 1} {
		to, got := pinging(t, c.cfgs[1])
		for n := range uint64(2) {
			_ = k.SendMessageBatch(numbered(n, size))
			if k.conn == nil {
				t.Fatal("the message was dropped")
			}
		}
		testkit.Until(t, "both messages come", func() bool { return len(got) == 2 })
		for n := range uint64(2) {
			if b := <-got; b.Requests[0].LogIndex != n || bytes.Count(b.Requests[0].Entries[0].Cmd, []byte{byte(n)}) != size {
				t.Fatalf("message %d of %d bytes has changed", n, size)
			}
		}
		_ = to.Close()
		<-k.conn.ended
	}
}

// countingConn counts its writes, and discards them.
type countingConn struct {
	net.Conn
	writes int
}

func (*countingConn) SetWriteDeadline(time.Time) error { return nil }

func (c *countingConn) Write(b []byte) (int, error) {
	c.writes++
	return len(b), nil
}

// Dragonboat's senders outlive the transport, and after a failed write they get acknowledgements of entries that were not stored.
func TestNoMessageLeavesAfterDisconnect(t *testing.T) {
	from, _ := pinging(t, newTrioConfig(t).cfgs[0])
	conn, batch := new(countingConn), numbered(1, 1)
	unconnected := sender{t: from, ctx: t.Context(), to: from.remotes()[2], replicas: []uint64{batch.Requests[0].To}}
	connected := unconnected
	connected.conn = &outbound{conn: conn, scope: newScope(t.Context())}
	_ = connected.SendMessageBatch(batch)
	if conn.writes != 1 {
		t.Fatalf("%d writes before Disconnect", conn.writes)
	}

	from.Disconnect()

	_ = connected.SendMessageBatch(numbered(2, 1))
	if conn.writes != 1 {
		t.Error("a message has left on the open connection")
	}
	_ = unconnected.SendMessageBatch(numbered(3, 1))
	if unconnected.dials > 0 {
		t.Error("a sender has dialled")
	}
}

func TestStrangersAreNotHeard(t *testing.T) {
	c := newTrioConfig(t)
	c.secure(t)
	to, got := listening(t, c.cfgs[0])
	_, certFile, keyFile := testkit.NewCA(t).Issue(t)
	strange, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	hc := config.NodeHostConfig{MutualTLS: true, CAFile: c.cfgs[0].CAFile, CertFile: c.cfgs[0].CertFile, KeyFile: c.cfgs[0].KeyFile}
	member, err := hc.GetClientTLSConfig(c.cfgs[0].RaftAddress)
	if err != nil {
		t.Fatal(err)
	}
	member.NextProtos = []string{"bourse"}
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
		_ = conn.SetDeadline(time.Now().Add(testkit.Timeout))
		b, before := numbered(1, 1), len(got)
		_, _ = conn.Write(append(afterHello(to, 1, &frames{checksummed: true}, b), closeFrame...))
		_, _ = io.Copy(io.Discard, conn) // until the node hangs up
		_ = conn.Close()
		if heard := len(got) > before; heard != (name == "member") {
			t.Errorf("%s: heard: %v", name, heard)
		}
	}
}

func TestCorruptFrames(t *testing.T) {
	b := numbered(1, 10)
	good := (&frames{checksummed: true}).encode(frameMessages, &b, b.SizeUpperLimit())
	read := func(b []byte) error { _, _, err := (&frames{checksummed: true}).read(bytes.NewReader(b)); return err }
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
