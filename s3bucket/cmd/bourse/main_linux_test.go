package main

// Goal: the manual's page works as it stands, and with -offsite-wait neither a lost disk nor an overlapping deploy loses a confirmed job.
// Method: clients publish without a pause while servers are killed or replaced. Each confirmed job must be on the last server.

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

var rounds = flag.Int("rounds", 20, "the number of kills, and of deploys")

const (
	secret     = "5f1c0e9a7b3d42868f0a1c2e3d4b5a69788796a5b4c3d2e1f00112233445566a"
	publishers = 32
	killSeries = 5 // They share the kills, since the start after each waits for a lease to end.
)

func TestOnSeaweedFS(t *testing.T) {
	m := newMachine(t)
	m.environment = append(m.environment, "BOURSE_SECRET="+secret, "BOURSE_HTTP=off")
	tests := map[string]func(*testing.T){
		"page":                m.followPage,
		"mistakes":            m.makeMistakes,
		"deploys":             m.deploy,
		"loss-without-wait":   m.loseWithoutWait,
		"service-deploys":     m.deployService,
		"outages":             m.outlastOutages,
		"staging-beside-wait": m.startStaging("-offsite-wait"),
		"staging":             m.startStaging(),
		"poison":              m.containPoison,
		"rollback-failure":    m.rollBack(fails),
		"rollback-crash":      m.rollBack(crashes),
	}
	for n := range killSeries {
		tests[fmt.Sprint("kills-", n)] = m.killAndDelete
	}
	sideBySide(t, tests)
}

func (m *machine) followPage(t *testing.T) {
	// A reader does not type the next command before the killed process has ended.
	script := `kill() { builtin kill "$@"; wait "$2" || true; }` + "\n"
	script += fmt.Sprintf("export BOURSE_LISTEN=off BOURSE_PROBES=127.0.0.1:%d\n", freePorts(t, 1)[0])
	output := m.run(t, script+strings.Join(pageBlocks(t)[1:], ""))
	require.Equal(t, 2, strings.Count(output, "hello, bucket"), "after the lost disk, and before the purge:\n%s", output)
	require.Contains(t, output, "1 messages with 13 bytes of bodies, 0 damaged")
}

func (m *machine) makeMistakes(t *testing.T) {
	for command, says := range map[string]string{
		"bourse serve -listen off -dir wrong -offsite s3://missing/a":                          "create the bucket missing",
		"AWS_SECRET_ACCESS_KEY=wrong bourse serve -listen off -dir wrong -offsite s3://jobs/a": "check the credentials",
		"AWS_ACCESS_KEY_ID=wrong bourse restore s3://jobs/demo wrong":                          "check the credentials",
		"bourse check s3://demo-key:demo-secret@jobs/demo":                                     "must not have credentials",
	} {
		require.Regexp(t, says+`.*\nstatus 2\n$`, m.run(t, command+" || echo status $?"))
	}
}

// server is a process of bourse serve.
type server struct {
	*process
	dir, address, readiness string
}

var announcement = regexp.MustCompile(`(?s)clients: +(\S+).*readiness: +(\S+)\n`)

// serve starts a server, and waits until it is ready.
func (m *machine) serve(t *testing.T, dir, address string, options ...string) server {
	args := append([]string{"serve", "-dir", dir, "-listen", address, "-probes", "127.0.0.1:0"}, options...)
	p := m.start(t, filepath.Join(m.bin, "bourse"), args...)
	testenv.Until(t, func() bool { return p.hasExited() || announcement.MatchString(p.output()) }, "the start of a server")
	require.False(t, p.hasExited(), p.output())
	match := announcement.FindStringSubmatch(p.output())
	s := server{process: p, dir: dir, address: match[1], readiness: match[2]}
	testenv.Until(t, func() bool { return s.whyNotReady(t) == "" }, "a ready server")
	return s
}

func (s server) whyNotReady(t *testing.T) string {
	response, err := http.Get(s.readiness)
	require.NoError(t, err, s.output())
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	if response.StatusCode == http.StatusOK {
		return ""
	}
	return string(body)
}

// lose kills the server, and deletes its directory.
func (s server) lose(t *testing.T) {
	s.stop(t, syscall.SIGKILL)
	require.NoError(t, os.RemoveAll(s.dir))
}

func (s server) dial(t *testing.T) *bourse.Broker {
	token, err := remote.NewToken(secret, "test")
	require.NoError(t, err)
	b, err := remote.Dial(bounded(t), s.address, remote.Options{Token: token})
	require.NoError(t, err)
	return b
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := testenv.Context(t.Context())
	t.Cleanup(cancel)
	return ctx
}

// ledger has the IDs of the confirmed jobs.
type ledger struct {
	sent atomic.Int64

	mu        sync.Mutex
	confirmed []string
}

func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.confirmed)
}

// load is the publishers of one client. Each ends at its first error.
type load struct {
	confirmed atomic.Int64
	cancel    context.CancelFunc
	running   sync.WaitGroup
}

// publish starts a load, and returns when that has had some confirms.
func (l *ledger) publish(t *testing.T, b *bourse.Broker) *load {
	ctx, cancel := context.WithCancel(bounded(t))
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "mail"}))
	w := &load{cancel: cancel}
	for range publishers {
		w.running.Go(func() { // ends with ctx; stop waits
			for {
				id := fmt.Sprint(l.sent.Add(1))
				if b.Publish(ctx, bourse.Message{RoutingKey: "mail", ID: id, Body: []byte(id)}) != nil {
					return
				}
				l.mu.Lock()
				l.confirmed = append(l.confirmed, id)
				l.mu.Unlock()
				w.confirmed.Add(1)
			}
		})
	}
	t.Cleanup(w.stop)
	testenv.Until(t, func() bool { return w.confirmed.Load() >= 2*publishers }, "confirms")
	time.Sleep(rand.N(200 * time.Millisecond)) // what follows may come at any point of an upload
	return w
}

func (w *load) stop() {
	w.cancel()
	w.running.Wait()
}

// missing returns the confirmed jobs that b lacks. No load may be running.
func (l *ledger) missing(t *testing.T, b *bourse.Broker) []string {
	present := map[string]bool{}
	for m, err := range b.Browse(bounded(t), "mail", bourse.BrowseOptions{}) {
		require.NoError(t, err)
		present[m.ID] = string(m.Body) == m.ID
	}
	return slices.DeleteFunc(slices.Clone(l.confirmed), func(id string) bool { return present[id] })
}

// One client outlasts all servers, since they are the same broker to it.
func (m *machine) killAndDelete(t *testing.T) {
	options := []string{"-offsite", "s3://jobs/" + t.Name(), "-offsite-wait"}
	s := m.serve(t, t.TempDir(), fmt.Sprint("127.0.0.1:", freePorts(t, 1)[0]), options...)
	client := s.dial(t)
	defer client.Close()
	var l ledger
	kills := max(*rounds/killSeries, 1)
	for round := range kills {
		w := l.publish(t, client)
		s.lose(t)
		w.stop()
		s = m.serve(t, s.dir, s.address, options...)
		require.Empty(t, l.missing(t, client), "after kill %d", round+1)
	}
	t.Logf("%d kills lost none of %d confirmed jobs", kills, l.count())
}

func (m *machine) deploy(t *testing.T) {
	options := []string{"-offsite", "s3://jobs/deploys", "-offsite-wait"}
	s := m.serve(t, t.TempDir(), "127.0.0.1:0", options...)
	client := s.dial(t)
	var l ledger
	var closing sync.WaitGroup
	defer closing.Wait()
	for round := range *rounds {
		w := l.publish(t, client)
		old, oldClient := s, client
		s = m.serve(t, t.TempDir(), "127.0.0.1:0", options...)
		testenv.Until(t, func() bool { return old.whyNotReady(t) != "" }, "the old server to fail its probe")
		require.Contains(t, old.whyNotReady(t), "another broker has taken over the bucket")
		// A client on TCP would wait for its address to lead to the new server.
		require.Contains(t, m.run(t, "! bourse publish "+old.dir+" mail refused"), "another broker has taken over the bucket")
		w.stop()
		closing.Go(func() { oldClient.Close() }) // It waits for its unconfirmed publishes, for some seconds.
		old.stop(t, syscall.SIGTERM)
		client = s.dial(t)
		require.Empty(t, l.missing(t, client), "after deploy %d", round+1)
	}
	client.Close()
	t.Logf("%d deploys lost none of %d confirmed jobs", *rounds, l.count())
}

// This shows that the other tests would notice a loss, and that such a loss needs the operator's consent.
func (m *machine) loseWithoutWait(t *testing.T) {
	options := []string{"-offsite", "s3://jobs/lossy", "-offsite-interval", "1h"}
	s := m.serve(t, t.TempDir(), "127.0.0.1:0", options...)
	client := s.dial(t)
	require.NoError(t, client.Declare(bounded(t), bourse.Queue{Name: "mail"}))
	client.Close()
	s.stop(t, syscall.SIGTERM)

	s = m.serve(t, s.dir, "127.0.0.1:0", options...)
	client = s.dial(t)
	var l ledger
	l.publish(t, client).stop()
	client.Close()
	s.lose(t)
	refusal := m.run(t, "! bourse serve -listen off -offsite s3://jobs/lossy -dir "+s.dir)
	require.Contains(t, refusal, "bourse restore")
	m.run(t, "bourse restore s3://jobs/lossy "+s.dir)
	client = m.serve(t, s.dir, "127.0.0.1:0", options...).dial(t)
	defer client.Close()
	lost := l.missing(t, client)
	require.NotEmpty(t, lost)
	t.Logf("a kill lost %d of %d confirmed jobs", len(lost), l.count())
}

// Staging has the URL of production and no Wait. It starts on an empty directory, and then on a copy.
func (m *machine) startStaging(options ...string) func(*testing.T) {
	return func(t *testing.T) {
		url, copied, restored := "s3://jobs/"+t.Name(), t.TempDir(), t.TempDir()
		options := append([]string{"-offsite", url}, options...)
		production := m.serve(t, t.TempDir(), "127.0.0.1:0", options...)
		m.run(t, `echo '{"queues": [{"name": "mail", "durable": true}]}' | bourse definitions import - `+production.dir)
		m.run(t, "bourse publish "+production.dir+" mail first")
		require.Regexp(t, "another broker is running|still running without Wait",
			m.run(t, "! bourse serve -listen off -offsite "+url+" -dir "+t.TempDir()))

		m.run(t, fmt.Sprintf("cd %s; cp FORMAT BUCKET LABEL *.log %s", production.dir, copied))
		staging := m.serve(t, copied, "127.0.0.1:0", "-offsite", url)
		m.run(t, "bourse publish "+copied+" mail of-staging")
		testenv.Until(t, staging.hasExited, "the end of staging")
		require.Contains(t, staging.output(), "another broker is running")

		m.run(t, "bourse publish "+production.dir+" mail second")
		production.stop(t, syscall.SIGTERM)
		require.Contains(t, m.run(t, "! bourse serve -listen off -dir "+production.dir), "to give the backup up")
		m.serve(t, production.dir, "127.0.0.1:0", options...)
		jobs := m.run(t, fmt.Sprintf("bourse restore %s %s; bourse browse %[2]s mail", url, restored))
		require.Regexp(t, `(?s)first.*second`, jobs)
		require.NotContains(t, jobs, "of-staging")
	}
}
