//go:build ci || long

package examples_test

// Goal: the service in shop/ stays as short as the manual says, and stops cleanly. Method: its lines are counted, and it runs as a process
// on a free port of loopback. These tests are outside the folder, since they are not part of the example.

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestShopHasAtMost150Lines(t *testing.T) {
	files, err := filepath.Glob("shop/*.go")
	require.NoError(t, err)
	require.Contains(t, files, filepath.Join("shop", "main_test.go"))
	lines := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		lines += bytes.Count(text, []byte("\n"))
	}
	require.LessOrEqual(t, lines, 150, "with tests, comments and empty lines")
}

// An order that is under way at the signal is still accepted, and the next process does its jobs.
func TestShopStopsCleanly(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs SIGTERM")
	}
	program := filepath.Join(t.TempDir(), "shop")
	out, err := exec.Command("go", "build", "-o", program, "./shop").CombinedOutput()
	require.NoError(t, err, "%s", out)

	first := startShop(t, program)
	conn, err := net.Dial("tcp", first.address)
	require.NoError(t, err)
	defer conn.Close()
	const order = `{"Email": "ada@example.com", "Card": "4242"}`
	fmt.Fprintf(conn, "POST /orders HTTP/1.1\r\nHost: shop\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n", len(order))
	answers := bufio.NewReader(conn)
	answer, err := http.ReadResponse(answers, nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusContinue, answer.StatusCode)
	require.NoError(t, first.Process.Signal(syscall.SIGTERM))
	first.logs(t, "no more requests")
	fmt.Fprint(conn, order)
	answer, err = http.ReadResponse(answers, nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusAccepted, answer.StatusCode)
	require.NoError(t, first.Wait())

	second := startShop(t, program)
	second.logs(t, "system=stock of=paid customer=ada@example.com")
	require.Regexp(t, `^200 {"state":"done","attempt":1,`, second.call(t, "GET", answer.Header.Get("Location"), ""))
	require.Regexp(t, `^404 `, second.call(t, "GET", "/orders/unknown", ""))
	require.Regexp(t, `^400 .*Priority`, second.call(t, "POST", "/orders", `{"Priority": -1}`))
}

type shop struct {
	*exec.Cmd
	log     *bufio.Scanner
	address string
}

func startShop(t *testing.T, program string) *shop {
	ctx, cancel := testenv.Context(t.Context())
	s := &shop{Cmd: exec.CommandContext(ctx, program)}
	s.Dir = filepath.Dir(program)
	s.Env = append(os.Environ(), "ADDR=127.0.0.1:0")
	stderr, err := s.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, s.Start())
	t.Cleanup(func() { cancel(); s.Wait() })
	s.log = bufio.NewScanner(stderr)
	s.address = s.logs(t, "listening on=")
	return s
}

// logs waits for a line with text, and returns what follows that.
func (s *shop) logs(t *testing.T, text string) string {
	t.Helper()
	for s.log.Scan() {
		t.Log(s.log.Text())
		if _, rest, found := strings.Cut(s.log.Text(), text); found {
			return rest
		}
	}
	t.Fatalf("the log has no %q", text)
	return ""
}

// call returns the status and the body of the answer.
func (s *shop) call(t *testing.T, method, path, body string) string {
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.address+path, strings.NewReader(body))
	require.NoError(t, err)
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return fmt.Sprintf("%d %s", answer.StatusCode, text)
}
