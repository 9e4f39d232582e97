package cli

// Goal: commands work on a shared directory in use and on a served address, and end with a clear result when the other process goes away.
// Method: a broker from remote.Share or behind remote.NewServer on a loopback port. The tests in apicommands_test.go also run on both.

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

const testSecret = "a secret of the tests, which is long enough"

// TestMain runs the CLI itself in the child processes of serve_unix_test.go. No test depends on the length of a wait, unless it sets that
// wait.
func TestMain(m *testing.M) {
	if os.Getenv("BOURSE_CLI_CHILD") != "" {
		Main()
	}
	for _, s := range []credentialSource{tokenSource, secretSource, previousSource, loginSource} {
		os.Unsetenv(s.variable)
	}
	testenv.CollectRarely()
	dirWait = 0
	reconnectWait = testenv.Limit
	os.Exit(m.Run())
}

func setWait(t *testing.T, wait *time.Duration, to time.Duration) {
	was := *wait
	t.Cleanup(func() { *wait = was })
	*wait = to
}

func sharing(t *testing.T, dir string) testBroker {
	b, err := remote.Share(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { b.Close() })
	return testBroker{t: t, dir: dir, b: b}
}

func tokenOf(t *testing.T, secret, name string) string {
	token, err := remote.NewToken(secret, name)
	require.NoError(t, err)
	return token
}

func loopback(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// listening serves p.b on l, and puts a token into the environment.
func (p testBroker) listening(l net.Listener, authorize func(remote.Access) bool) testBroker {
	server, err := remote.NewServer(p.b, remote.ServerOptions{Secret: testSecret, Authorize: authorize})
	require.NoError(p.t, err)
	go server.Serve(l) // ends when the broker closes
	p.t.Setenv("BOURSE_TOKEN", tokenOf(p.t, testSecret, "cli"))
	p.at = l.Addr().String()
	return p
}

func dialled(t *testing.T, dir string) testBroker {
	return testBroker{t: t, dir: dir, b: opened(t, dir)}.listening(loopback(t), nil)
}

// connected runs f on the directory of filled, shared and served.
func connected(t *testing.T, f func(*testing.T, testBroker)) {
	t.Run("shared", func(t *testing.T) { f(t, sharing(t, filled(t))) })
	t.Run("served", func(t *testing.T) { f(t, dialled(t, filled(t))) })
}

// closingAddress returns an address that closes every connection at once.
func closingAddress(t *testing.T) string {
	l := loopback(t)
	go func() { // ends with l
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			conn.Close()
		}
	}()
	return l.Addr().String()
}

func saved(t *testing.T, content string) string {
	name := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
	return name
}

// runInBackground runs a command in the background. The returned function waits for its exit status.
func runInBackground(t *testing.T, args ...string) (out *screen, result func() int) {
	interrupted, cancel := context.WithCancel(ctx)
	out, status := &screen{}, make(chan int, 1)
	go func() { status <- runOn(console{interrupted, nil, out, out}, args) }() // the cleanup ends it and waits
	result = sync.OnceValue(func() (s int) {
		testenv.Within("the command", func() { s = <-status })
		return s
	})
	t.Cleanup(func() { cancel(); result() })
	return out, result
}

func (s *screen) await(t *testing.T, text string) {
	testenv.Until(t, func() bool { return strings.Contains(s.String(), text) }, text)
}

func TestMaintenanceThroughAConnection(t *testing.T) {
	connected(t, func(t *testing.T, p testBroker) {
		require.Equal(t, []any{"bad", "first", "second", "third"}, column(t, p.ok("dump"), "id"))
		require.Regexp(t, `^\d+ bytes on disk before, \d+ now\n$`, p.ok("compact"))
		require.NotZero(t, inspect.Stats(t, p.b).Storage.Checkpoints, "the owner has compacted")
		to, restored := t.TempDir(), filepath.Join(t.TempDir(), "restored")
		p.ok("backup", to)
		p.fails("already exists", "backup", to)
		status, _, errs := bourseOn("restore", filepath.Join(to, "bourse-backup.tar"), restored)
		require.Equal(t, exitOK, status, errs)
		require.Equal(t, []string{"first", "second", "third"}, testBroker{t: t, dir: restored}.ids("jobs"))

		p.fails("needs the files to itself", "check")
		p.fails("needs the files to itself", "repair")
		p.fails("neither the HTTP API nor -json", "compact", "-json")
		if p.at != "" {
			require.Equal(t, []any{"third"}, column(t, p.ok("dump", "-queue", "jobs", "-state", "delayed"), "id"))
			p.fails("needs the files to itself", "restore", to)
			p.fails("too many arguments", "backup", p.dir, to)
		}
	})
}

func TestSharedDirectoryGetsNoFiles(t *testing.T) {
	p := sharing(t, filled(t))
	require.NoError(t, p.b.Publish(ctx, bourse.Message{RoutingKey: "jobs"})) // the owner makes its own files now
	names := func() (all []string) {
		entries, err := os.ReadDir(p.dir)
		require.NoError(t, err)
		for _, e := range entries {
			// The owner prepares its segments and its reserve in the background.
			if name := e.Name(); !strings.ContainsAny(name, "0123456789") && !strings.HasPrefix(name, "reserve") {
				all = append(all, name)
			}
		}
		return all
	}
	before := names()
	for _, args := range []string{"stats", "dump", "browse jobs", "publish jobs x", "pause jobs", "backup " + t.TempDir()} {
		p.ok(strings.Fields(args)...)
	}
	for _, at := range []string{"unix:" + p.dir, "unix:" + filepath.Join(p.dir, "bourse.sock")} {
		require.Contains(t, testBroker{t: t, at: at}.ok("stats"), "jobs")
	}
	require.Equal(t, before, names())
}

func TestDirectoryThatIsNotShared(t *testing.T) {
	p := testBroker{t: t, dir: running(t, filled(t)).dir}
	for _, args := range []string{"stats", "dump", "compact", "top", "publish jobs x", "backup " + t.TempDir()} {
		p.fails("directory is in use", strings.Fields(args)...)
		p.fails("remote.Share", strings.Fields(args)...)
	}
}

// A directory is locked without an answer for a moment whenever its owner changes.
func TestWaitsForALockedDirectory(t *testing.T) {
	setWait(t, &dirWait, testenv.Limit)
	for _, next := range []string{"offline", "joined"} {
		dir := filled(t)
		holder, attempts := opened(t, dir), 0
		_, err := openOrJoin(ctx, dir, func() (int, error) {
			attempts++
			if attempts == 2 {
				require.NoError(t, holder.Close())
				if next == "joined" {
					sharing(t, dir)
				}
			}
			return open(ctx, dir, bourse.LocalOptions{}, func(context.Context, *bourse.Broker) (int, error) {
				require.Equal(t, "offline", next)
				return exitOK, nil
			})
		}, func(*connection) (int, error) {
			require.Equal(t, "joined", next)
			return exitOK, nil
		})
		require.NoError(t, err)
	}
}

// heldWriter blocks a command at its first output.
type heldWriter struct {
	reached, release chan struct{}
	once             sync.Once
}

func (w *heldWriter) Write(b []byte) (int, error) {
	w.once.Do(func() { close(w.reached); <-w.release })
	return len(b), nil
}

func TestServiceStartsDuringACommand(t *testing.T) {
	dir := filled(t)
	out, status := &heldWriter{reached: make(chan struct{}), release: make(chan struct{})}, make(chan int, 1)
	go func() { status <- run([]string{"publish", dir, "mail", "-id", "early", "x"}, out, io.Discard) }() // the test waits for it
	<-out.reached
	service, _ := runInBackground(t, "serve", "-dir", dir, "-http", "off")
	service.await(t, "opening the directory")
	close(out.release)
	require.Equal(t, exitOK, <-status)
	service.await(t, "readiness:")
	require.Contains(t, testBroker{t: t, dir: dir}.ok("browse", "mail"), "early")
}

// blockedPublish begins a publish to the queue "full", and returns when it waits for room.
func (p testBroker) blockedPublish() (out *screen, result func() int) {
	require.NoError(p.t, p.b.Declare(ctx, bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}))
	p.ok("publish", "full", "fits")
	out, result = runInBackground(p.t, "publish", p.dir, "full", "-id", "waits", "x", "-timeout", "0")
	testenv.Until(p.t, func() bool {
		return slices.ContainsFunc(inspect.Stats(p.t, p.b).Clients, func(c bourse.ClientStats) bool { return c.Pending > 0 })
	})
	return out, result
}

func TestOwnerExits(t *testing.T) {
	setWait(t, &reconnectWait, 0)
	p := sharing(t, filled(t))
	tail, tailResult := runInBackground(t, "tail", p.dir, "jobs", "-timeout", "0")
	top, topResult := runInBackground(t, "top", p.dir, "-every", "100ms", "-timeout", "0")
	blocked, blockedResult := p.blockedPublish()
	tail.await(t, "third")
	top.await(t, "jobs")
	require.NoError(t, p.b.Close())
	require.Equal(t, []int{exitError, exitError, exitError}, []int{tailResult(), topResult(), blockedResult()})
	for _, out := range []*screen{tail, top, blocked} {
		require.Contains(t, out.String(), "no answer from "+p.dir+": the broker has stopped")
	}
	require.Contains(t, blocked.String(), "may have taken effect")
	require.NotContains(t, top.String(), "0 queues")
}

func TestOwnerExitsDuringMaintenance(t *testing.T) {
	setWait(t, &reconnectWait, 0)
	p, to := sharing(t, filled(t)), t.TempDir()
	testenv.Within("the backup", func() {
		status, err := useReadOnly(ctx, p.dir, func(ctx context.Context, b *bourse.Broker) (int, error) {
			require.NoError(t, p.b.Close())
			return writeBackup(to, func(w io.Writer) error { return b.Backup(ctx, w) })
		})
		require.Equal(t, exitError, status)
		require.ErrorContains(t, err, "the broker has stopped")
	})
	require.Empty(t, files(t, to))
}

func TestNoAnswerIsNoEmptyBroker(t *testing.T) {
	p := sharing(t, filled(t))
	b, err := remote.Dial(ctx, "unix:"+p.dir, remote.Options{})
	require.NoError(t, err)
	conn := newConnection(b, p.dir)
	conn.handler = func() http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { conn.close(); io.WriteString(w, "{}") })
	}
	api := &apiClient{ctx: ctx, base: "http://localhost", transport: conn}
	require.ErrorIs(t, api.get("/overview", nil, &struct{}{}), errUnreachable)
	statsHere := func(ctx context.Context, b *bourse.Broker, out io.Writer) (int, error) {
		return stats(ctx, b, ".", out)
	}
	dump := newCall(console{}, "dump", nil).dump
	for _, command := range []func(context.Context, *bourse.Broker, io.Writer) (int, error){statsHere, dump} {
		_, err = command(ctx, b, io.Discard)
		require.ErrorIs(t, err, errNoResponse)
	}
}

func TestTailOutlastsATakeover(t *testing.T) {
	owner := sharing(t, filled(t))
	heir := sharing(t, owner.dir)
	_, shows, interrupt := started(t, "tail", owner.dir, "jobs")
	shows("third")
	require.NoError(t, owner.b.Close())
	require.NoError(t, heir.b.Publish(ctx, bourse.Message{RoutingKey: "jobs", ID: "afterwards"}))
	shows("afterwards")
	interrupt()
}

func TestPublishOutlastsAGapBetweenOwners(t *testing.T) {
	p := sharing(t, filled(t))
	out, result := p.blockedPublish()
	require.NoError(t, p.b.Close())
	t.Chdir(p.dir) // the whole path may be too long for a socket
	gap, err := net.Listen("unix", "bourse.sock")
	require.NoError(t, err)
	testenv.Within("the attempts to reconnect", func() {
		for range 2 {
			conn, err := gap.Accept()
			require.NoError(t, err)
			conn.Close()
		}
	})
	require.NoError(t, gap.Close())
	p = sharing(t, p.dir)
	d, err := p.b.Get(ctx, "full")
	require.NoError(t, err)
	require.NoError(t, d.Ack())
	require.Equal(t, exitOK, result(), out.String())
	require.Equal(t, []string{"waits"}, p.ids("full"))
}

func TestServedAddress(t *testing.T) {
	p, dead := dialled(t, filled(t)), closingAddress(t)
	token := os.Getenv("BOURSE_TOKEN")
	testBroker{t: t, at: dead + "," + p.at + ","}.ok("stats")
	for _, args := range []string{"stats", "tail jobs", "dump", "publish jobs x", "cluster"} {
		testBroker{t: t, at: dead}.fails("no answer from "+dead, strings.Fields(args)...)
	}
	status, _, _ := bourseOn("cluster", "-at", dead, "-probe", "ready")
	require.Equal(t, exitUnhealthy, status)
	require.Equal(t, "ready\n", p.ok("cluster", "-probe", "ready"))
	p.fails("needs the HTTP address", "cluster", "-probe", "safe-to-stop")
	require.NotContains(t, p.ok("cluster")+p.ok("cluster", "-json"), "safe")

	expiring, _ := remote.NewExpiringToken(testSecret, "cli", time.Date(2200, 1, 31, 0, 0, 0, 0, time.UTC))
	require.Regexp(t, `(?si)secret +expires\n.* - +2200-01-31T00:00:00Z`, p.ok("-token-file", saved(t, expiring), "clients"))
	t.Setenv("BOURSE_TOKEN", tokenOf(t, "another "+testSecret, "cli"))
	p.fails("another secret", "stats")
	for _, content := range asSaved(token) {
		p.ok("-token-file", saved(t, content), "pause", "jobs")
	}
	status = runOn(console{ctx, strings.NewReader(token), io.Discard, io.Discard}, p.args([]string{"resume", "jobs", "-token-file", "-"}))
	require.Equal(t, exitOK, status, "the token is read once")

	t.Setenv("BOURSE_TOKEN", "")
	for why, args := range map[string][]string{
		"needs a token from bourse token, in BOURSE_TOKEN": {"stats"},
		"the token in -token-file is truncated":            {"stats", "-token-file", saved(t, token[:len(token)-3])},
		"the token in -token-file does not begin":          {"stats", "-token-file", saved(t, testSecret)},
		"-token-file is empty":                             {"stats", "-token-file", saved(t, "\n")},
		"cannot read the file of -token-file":              {"stats", "-token-file", token},
		"not defined: -token":                              {"stats", "-token", token},
		"there is no command":                              {"-token=" + token, "stats"},
		"-H is for the HTTP API":                           {"stats", "-H", "Authorization: " + token},
	} {
		status, out, errs := p.run("", args...)
		require.Equal(t, exitError, status, why)
		require.Contains(t, errs, why)
		require.NotContains(t, out+errs, token[:60], why)
		require.NotContains(t, out+errs, testSecret, why)
	}
	testBroker{t: t, dir: p.dir}.fails("-token-file is for -at HOST:PORT", "top", "-token-file", saved(t, token))
}

func TestTokenWithoutPermission(t *testing.T) {
	p := testBroker{t: t, b: opened(t, filled(t))}.listening(loopback(t), func(a remote.Access) bool { return a.Action == remote.Connect })
	p.ok("stats")
	to := t.TempDir()
	for _, args := range []string{"publish jobs x", "browse jobs", "compact", "backup " + to} {
		p.fails("access denied", strings.Fields(args)...)
	}
	p.fails("remote.Administer", "clients")
	require.Empty(t, files(t, to))
}

func remoteWorker(t *testing.T, address string) *bourse.Broker {
	b, err := remote.Dial(ctx, address, remote.Options{Token: tokenOf(t, testSecret, "worker")})
	require.NoError(t, err)
	t.Cleanup(func() { b.Close() })
	return b
}
