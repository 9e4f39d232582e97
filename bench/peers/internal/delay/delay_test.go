package delay

// Goal: the delays are applied, to the right calls and disks, and a relay changes nothing but the time. Method: real fsyncs and
// connections are counted, or must take at least their delay. The two models of a disk are checked on the schedule, without a clock.

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// childVariable names what a child of the test does.
const childVariable = "BOURSE_PEERS_DELAY_TEST"

func TestMain(m *testing.M) {
	ServeIfChild()
	os.Exit(m.Run())
}

func setDisk(t testing.TB, d Disk) {
	require.NoError(t, SetDisk(d))
	t.Cleanup(func() { require.NoError(t, SetDisk(Disk{})) })
}

func newFile(t testing.TB, dir string) *os.File {
	f, err := os.CreateTemp(dir, "")
	require.NoError(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func fsyncs(t *testing.T) Counts {
	n, err := Fsyncs()
	require.NoError(t, err)
	return n
}

// inChild runs the calling test again in a new process, and reports whether this is that process.
func inChild(t *testing.T) bool {
	if os.Getenv(childVariable) != "" {
		return true
	}
	cmd := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), childVariable+"=1")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return false
}

func TestSchedule(t *testing.T) {
	calls := []struct {
		start          time.Duration
		path           string
		queue, overlap time.Duration
	}{
		{0, "/d/node1/log", 10, 10},
		{1, "/d/node1/raft/log", 20, 11},
		{2, "/d/node2/log", 12, 12},
		{3, "/d/node1", 30, 13},
		{4, "/d/node10/log", 14, 14},
		{5, "/elsewhere", 24, 15},
		{50, "/d/node1/log", 60, 60},
	}
	dirs := []string{"/d/node1", "/d/node2"}
	queue, overlap := newSchedule(Disk{Fsync: 10, Queue: true, Dirs: dirs}), newSchedule(Disk{Fsync: 10, Dirs: dirs})
	for _, c := range calls {
		require.Equal(t, c.queue, queue.admit(c.start, c.path), c.path)
		require.Equal(t, c.overlap, overlap.admit(c.start, c.path), c.path)
	}
}

func TestBothCallsAreDelayed(t *testing.T) {
	const delay = 30 * time.Millisecond
	setDisk(t, Disk{Fsync: delay})
	fd := int(newFile(t, t.TempDir()).Fd())
	for _, call := range []func(int) error{unix.Fsync, unix.Fdatasync} {
		start := time.Now()
		require.NoError(t, call(fd))
		require.GreaterOrEqual(t, time.Since(start), delay)
		require.ErrorIs(t, call(-1), unix.EBADF, "the real call follows the delay")
	}
	require.EqualValues(t, 4, fsyncs(t).All)

	require.NoError(t, SetDisk(Disk{}))
	require.NoError(t, unix.Fsync(fd))
	require.Zero(t, fsyncs(t).All)
}

func TestChildrenAreDelayed(t *testing.T) {
	if os.Getenv(childVariable) != "" {
		require.NoError(t, newFile(t, t.TempDir()).Sync())
		return
	}
	setDisk(t, Disk{Fsync: time.Millisecond})
	inChild(t)
	require.EqualValues(t, 1, fsyncs(t).All)
}

func TestFsyncsOfOneDiskQueue(t *testing.T) {
	const delay, calls = 30 * time.Millisecond, 4
	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	setDisk(t, Disk{Fsync: delay, Queue: true, Dirs: []string{dir + "-other", dir}})
	start := time.Now()
	var callers sync.WaitGroup
	for range calls {
		f := newFile(t, dir)
		callers.Go(func() { assert.NoError(t, f.Sync()) })
	}
	callers.Wait()
	require.GreaterOrEqual(t, time.Since(start), calls*delay)
	require.Equal(t, []int64{0, calls}, fsyncs(t).InDir)
}

// The kernel allows one supervisor for a process, and the child has inherited that of the test.
func TestRefusalHasCauseAndRemedy(t *testing.T) {
	if os.Getenv(childVariable) == "" {
		setDisk(t, Disk{Fsync: time.Millisecond})
	}
	if inChild(t) {
		err := SetDisk(Disk{Fsync: time.Millisecond})
		require.ErrorIs(t, err, unix.EBUSY)
		require.ErrorContains(t, err, "outside of any container")
		_, err = Fsyncs()
		require.ErrorIs(t, err, unix.EBUSY)
	}
}

// relayedPair returns the two ends of a connection through a relay.
func relayedPair(t testing.TB, hop time.Duration) (client, server *net.TCPConn) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	r, err := StartRelay(hop, []string{l.Addr().String()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, r.Close()) })
	dialed, err := net.Dial("tcp", r.Addresses[0])
	require.NoError(t, err)
	t.Cleanup(func() { dialed.Close() })
	accepted, err := l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { accepted.Close() })
	return dialed.(*net.TCPConn), accepted.(*net.TCPConn)
}

func pass(t testing.TB, from, to net.Conn) {
	_, err := from.Write([]byte{1})
	require.NoError(t, err)
	_, err = to.Read(make([]byte, 1))
	require.NoError(t, err)
}

func TestRelayDelaysBothDirectionsAndTheEnd(t *testing.T) {
	const hop = 30 * time.Millisecond
	client, server := relayedPair(t, hop)
	for _, step := range []func(){
		func() { pass(t, client, server) },
		func() { pass(t, server, client) },
		func() {
			require.NoError(t, server.Close())
			_, err := client.Read(make([]byte, 1))
			require.ErrorIs(t, err, io.EOF)
		},
	} {
		start := time.Now()
		step()
		require.GreaterOrEqual(t, time.Since(start), hop)
	}
}

func TestRelayKeepsTheData(t *testing.T) {
	client, server := relayedPair(t, time.Millisecond)
	require.NoError(t, server.SetReadBuffer(64<<10)) // so that the relay's writes are partial
	sent := make([]byte, 3*windowBytes)
	rand.Read(sent)
	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() {
		_, err := client.Write(sent)
		assert.NoError(t, err)
		assert.NoError(t, client.CloseWrite())
	})
	received, err := io.ReadAll(server)
	require.NoError(t, err)
	require.True(t, bytes.Equal(sent, received))
	pass(t, server, client) // the other direction is still open
}

// BenchmarkFsync shows the accuracy of a delay of 2 ms. The file is clean, so the real fsync adds little.
func BenchmarkFsync(b *testing.B) {
	dir := b.TempDir()
	setDisk(b, Disk{Fsync: 2 * time.Millisecond, Queue: true, Dirs: []string{dir}})
	f := newFile(b, dir)
	for b.Loop() {
		require.NoError(b, f.Sync())
	}
}

// BenchmarkHop shows the accuracy of a hop of 0.5 ms.
func BenchmarkHop(b *testing.B) {
	client, server := relayedPair(b, 500*time.Microsecond)
	for b.Loop() {
		pass(b, client, server)
	}
}
