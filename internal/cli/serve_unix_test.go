//go:build unix

package cli

// Goal: serve stops cleanly on a signal and at once on a second one, and a command survives or reports its death. Method: the test binary
// runs as the CLI in a process of its own.

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

type server struct {
	cmd    *exec.Cmd
	at     map[string]string
	log    *screen
	exited chan struct{}
}

func spawned(t *testing.T, dir string, options ...string) server {
	self, err := os.Executable()
	require.NoError(t, err)
	s, out := server{log: &screen{}, exited: make(chan struct{})}, &screen{}
	s.cmd = exec.Command(self, append([]string{"serve", "-dir", dir, "-listen", anyPort, "-http", anyPort}, options...)...)
	s.cmd.Env = append(os.Environ(), "BOURSE_CLI_CHILD=1", "BOURSE_SECRET="+testSecret, "BOURSE_LOGIN=ops:s3cret",
		"GORACE=atexit_sleep_ms=0")
	s.cmd.Stdout = out
	s.cmd.Stderr = s.log
	require.NoError(t, s.cmd.Start())
	go func() { s.cmd.Wait(); close(s.exited) }() // the cleanup ends it and waits
	t.Cleanup(func() { s.cmd.Process.Kill(); <-s.exited })
	testenv.Until(t, func() bool { return out.String() != "" || s.hasExited() })
	require.False(t, s.hasExited(), s.log.String())
	s.at = announced(t, out)
	require.NotRegexp(t, "s3cret|"+testSecret, out.String()+s.log.String())
	t.Setenv("BOURSE_TOKEN", tokenOf(t, testSecret, "cli"))
	return s
}

func (s server) hasExited() bool {
	select {
	case <-s.exited:
		return true
	default:
		return false
	}
}

func TestServeStopsCleanly(t *testing.T) {
	for _, signal := range []os.Signal{syscall.SIGINT, syscall.SIGTERM} {
		dir := filled(t)
		s := spawned(t, dir)
		testBroker{t: t, at: s.at["clients"]}.ok("publish", "mail", "-id", "held", "x")
		worker, err := remoteWorker(t, "unix:"+dir).Get(ctx, "mail")
		require.NoError(t, err)
		require.Equal(t, "held", worker.ID)

		require.NoError(t, s.cmd.Process.Signal(signal))
		testenv.Until(t, s.hasExited)
		require.Equal(t, exitOK, s.cmd.ProcessState.ExitCode(), s.log.String())
		require.Contains(t, s.log.String(), "level=INFO msg=stopped")
		require.NoFileExists(t, filepath.Join(dir, "bourse.sock"))
		m := testBroker{t: t, dir: dir}.messages("mail")[0]
		require.Equal(t, []any{"held", bourse.StateUnacked, 0}, []any{m.ID, m.State, m.Failures}, "the worker may claim its job again")
	}
}

func TestServeIsNotReadyWhileItStops(t *testing.T) {
	s := spawned(t, filled(t), "-stop-delay", "1h")
	require.Equal(t, http.StatusOK, statusAt(t, s.at["readiness"], ""))
	require.NoError(t, s.cmd.Process.Signal(syscall.SIGTERM))
	s.log.await(t, "stopping")
	require.Equal(t, http.StatusServiceUnavailable, statusAt(t, s.at["readiness"], ""))
	require.Equal(t, http.StatusServiceUnavailable, statusAt(t, s.at["web UI"]+"health/ready", "ops:s3cret"))
	testBroker{t: t, at: s.at["clients"]}.ok("publish", "jobs", "it still serves")

	testenv.Until(t, func() bool { s.cmd.Process.Signal(syscall.SIGTERM); return s.hasExited() }) // two close signals may count as one
	require.Equal(t, "signal: terminated", s.cmd.ProcessState.String())
}

func TestServeIsKilled(t *testing.T) {
	testenv.NotQuick(t)
	setWait(t, &reconnectWait, 0)
	dir := filled(t)
	s := spawned(t, dir)
	onDir, result := runInBackground(t, "tail", dir, "jobs")
	onAddress, _ := runInBackground(t, "tail", "-at", "unix:"+dir, "jobs")
	onDir.await(t, "third")
	onAddress.await(t, "third")
	require.NoError(t, s.cmd.Process.Kill())
	require.Equal(t, exitError, result())
	require.Contains(t, onDir.String(), "the broker has stopped")
	onAddress.await(t, "trying again")

	<-s.exited
	testBroker{t: t, dir: dir}.ok("publish", "jobs", "-id", "offline", "the socket is stale")
	testBroker{t: t, at: spawned(t, dir).at["clients"]}.ok("publish", "jobs", "-id", "restarted", "x")
	onAddress.await(t, "restarted")
}
