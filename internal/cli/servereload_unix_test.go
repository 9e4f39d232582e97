//go:build unix

package cli

// Goal: SIGHUP reloads, and at no moment ends serve. Method: as in serve_unix_test.go.

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestHangupReloads(t *testing.T) {
	cert, key, trusted := certificate(t)
	login, logins := saved(t, "ops:first"), saved(t, "ann:first\nbob:first\n")
	s := spawned(t, t.TempDir(), "-login-file", login, "-http-cert", cert, "-http-key", key,
		"-amqp", anyPort, "-amqp-logins-file", logins, "-amqp-cert", cert, "-amqp-key", key)
	dial := func() *tls.Conn {
		socket, err := tls.Dial("tcp", strings.TrimPrefix(s.at["AMQP"], "amqps://"), &tls.Config{RootCAs: trusted})
		require.NoError(t, err)
		return socket
	}
	ann, bob := dial(), dial()
	for user, socket := range map[string]*tls.Conn{"ann": ann, "bob": bob} {
		require.True(t, admitted(t, socket, user, "first"))
		tuneOk, open := "\x00\x0a\x00\x1f\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x0a\x00\x28\x01/\x00\x00"
		exchangeFrames(t, socket, methodFrame(tuneOk)+methodFrame(open))
	}

	newCert, newKey, trusted := certificate(t)
	replaceFile(t, cert, contentOf(t, newCert))
	replaceFile(t, key, contentOf(t, newKey))
	replaceFile(t, login, "ops:second")
	replaceFile(t, logins, "ann:second\n")
	require.NoError(t, s.cmd.Process.Signal(syscall.SIGHUP))
	testenv.Until(t, func() bool {
		_, afterSignal, _ := strings.Cut(s.log.String(), "SIGHUP")
		return strings.Count(afterSignal, "msg=reloaded") >= 4 || s.hasExited()
	})
	for login, want := range map[string]int{"ops:first": http.StatusUnauthorized, "ops:second": http.StatusOK} {
		status, _ := fetch(t, trusted, s.at["web UI"], login)
		require.Equal(t, want, status, login)
	}
	require.True(t, admitted(t, dial(), "ann", "second"))
	require.False(t, admitted(t, dial(), "ann", "first"))
	require.False(t, admitted(t, dial(), "bob", "first"))
	require.Contains(t, s.log.String(), `since its login was removed" user=bob`)
	require.Equal(t, "\x00\x0a\x00\x32\x01\x40", exchangeFrames(t, bob, "")[:6], "connection.close with the code 320")
	channelOpen := sized("\x01\x00\x01", "\x00\x14\x00\x0a\x00", "\xce")
	require.Equal(t, "\x00\x14\x00\x0b", exchangeFrames(t, ann, channelOpen)[:4], "channel.open-ok")
}

func TestOnlyHangupRestoresWhatWasDeleted(t *testing.T) {
	testenv.NotQuick(t)
	const text = `{"queues": [{"name": "q"}], "users": [{"name": "%s"}]}`
	file := saved(t, fmt.Sprintf(text, "ann"))
	s := spawned(t, t.TempDir(), "-definitions", file, "-login-file", saved(t, "ops:password"))
	queue := s.at["web UI"] + "queues/q"
	deletion, err := http.NewRequest(http.MethodDelete, queue, nil)
	require.NoError(t, err)
	deletion.SetBasicAuth("ops", "password")
	response, err := http.DefaultClient.Do(deletion)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	afterReloads := func(n int) int {
		testenv.Until(t, func() bool { return strings.Count(s.log.String(), "msg=reloaded what=-definitions") == n })
		return statusAt(t, queue, "ops:password")
	}
	replaceFile(t, file, fmt.Sprintf(text, "bob"))
	require.Equal(t, http.StatusNotFound, afterReloads(1))
	require.NoError(t, s.cmd.Process.Signal(syscall.SIGHUP))
	require.Equal(t, http.StatusOK, afterReloads(2))
}

func TestHangupNeverKills(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	pipe := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	cmd := exec.Command(self, "serve", "-dir", filled(t), "-http", "off", "-listen", anyPort, "-secret-file", pipe)
	cmd.Env = append(os.Environ(), "BOURSE_CLI_CHILD=1", "GORACE=atexit_sleep_ms=0")
	s := server{cmd: cmd, log: &screen{}, exited: make(chan struct{})}
	cmd.Stderr = s.log
	require.NoError(t, cmd.Start())
	go func() { cmd.Wait(); close(s.exited) }() // the cleanup ends it and waits
	t.Cleanup(func() { cmd.Process.Kill(); <-s.exited })

	// Opening the pipe returns when serve reads its options. From then on, signals keep coming until it has exited.
	var secret *os.File
	testenv.Within("serve reading its secret", func() { secret, err = os.OpenFile(pipe, os.O_WRONLY, 0) })
	require.NoError(t, err)
	sent := 0
	testenv.Until(t, func() bool { // the handler of a single signal might run only after the options are read
		cmd.Process.Signal(syscall.SIGHUP)
		sent++
		return sent == 100
	})
	secret.WriteString(testSecret)
	require.NoError(t, secret.Close())
	testenv.Until(t, func() bool {
		cmd.Process.Signal(syscall.SIGHUP)
		return s.hasExited() || strings.Contains(s.log.String(), "only a regular file can be read again")
	})
	cmd.Process.Signal(syscall.SIGTERM)
	testenv.Until(t, func() bool { cmd.Process.Signal(syscall.SIGHUP); return s.hasExited() })
	require.Equal(t, "exit status 0", cmd.ProcessState.String(), s.log.String())
}

// Kubernetes mounts FILE as a link to ..data/FILE, and replaces the link ..data. Neither the size nor the time has to differ.
func TestReloadFollowsASwappedLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second, mount := saved(t, "ops:one"), saved(t, "ops:two"), t.TempDir()
		info, err := os.Stat(first)
		require.NoError(t, err)
		require.NoError(t, os.Chtimes(second, info.ModTime(), info.ModTime()))
		require.NoError(t, os.Symlink(filepath.Dir(first), mount+"/..data"))
		require.NoError(t, os.Symlink(filepath.Dir(second), mount+"/..data_tmp"))
		require.NoError(t, os.Symlink("..data/file", mount+"/login"))
		cfg, settle := watching(t, "-login-file", mount+"/login")
		require.NoError(t, os.Rename(mount+"/..data_tmp", mount+"/..data"))
		settle()
		require.True(t, cfg.login.admits("ops", "two"))
	})
}
