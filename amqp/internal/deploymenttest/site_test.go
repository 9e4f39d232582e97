package deploymenttest

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
)

var ctx = context.Background()

// site is a deployment in a single process, with its listener on loopback.
type site struct {
	*deployment.Deployment
	t       *testing.T
	address string
	stop    func()

	mu  sync.Mutex
	log strings.Builder
}

func (s *site) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(b)
}

func (s *site) logged() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.String()
}

func read(t *testing.T, file string, scope deployment.Scope) *deployment.Config {
	t.Helper()
	config, err := deployment.Read(ctx, []byte(file), scope)
	require.NoError(t, err)
	return config
}

func serve(t *testing.T, file string, broker bourse.Options, server amqp.Options) *site {
	t.Helper()
	return serveWith(t, read(t, file, deployment.Scope{}), deployment.Options{Broker: broker, AMQP: server})
}

func serveWith(t *testing.T, config *deployment.Config, opts deployment.Options) *site {
	t.Helper()
	s := &site{t: t}
	if opts.Broker.Dir == "" {
		opts.Broker.Dir = t.TempDir()
	}
	opts.Broker.Logger = slog.New(slog.NewTextHandler(s, nil))
	opts.AMQP.Logger = opts.Broker.Logger
	root, err := remote.Share(ctx, opts.Broker)
	require.NoError(t, err)
	s.Deployment, err = deployment.Open(ctx, config, root, opts)
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s.address = l.Addr().String()
	served := make(chan error, 1)
	go func() { served <- s.AMQP().Serve(l) }() // ends with Shutdown; stop waits
	s.stop = sync.OnceFunc(func() {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		s.AMQP().Shutdown(ended)
		require.NoError(t, <-served)
		require.NoError(t, s.Close())
		require.NoError(t, root.Close())
	})
	t.Cleanup(s.stop)
	return s
}

// answers requires that the answer to a line begins with want.
func (s *site) answers(line, want string) {
	s.t.Helper()
	got := ask(s.t, s.address, line)
	require.True(s.t, strings.HasPrefix(got, want), "%s: got %q, want %q", line, got, want)
}

func (s *site) connect(login, vhost string) *client {
	s.t.Helper()
	c, err := dial(s.t, s.address, login, vhost)
	require.NoError(s.t, err)
	return c
}

func (s *site) reload(file string) {
	s.t.Helper()
	require.NoError(s.t, s.Reload(ctx, []byte(file)))
}

func (s *site) queue(vhost, name string) bourse.Queue {
	s.t.Helper()
	q, ok := inspect.Queue(s.t, s.VHost(vhost).Broker, name)
	require.True(s.t, ok, name)
	return q
}

// file returns a definitions file with the user "admin", who may do everything in "/". Each entry is "LIST JSON".
func file(entries ...string) string {
	return fileOf(slices.Concat([]string{user("admin", "administrator"), allowed("admin", "/", ".*", ".*", ".*")}, entries)...)
}

// fileOf returns a definitions file with only these entries.
func fileOf(entries ...string) string {
	lists := map[string][]json.RawMessage{"users": {}}
	for _, entry := range entries {
		list, text, _ := strings.Cut(entry, " ")
		lists[list] = append(lists[list], json.RawMessage(text))
	}
	text, err := json.Marshal(lists)
	if err != nil {
		panic(err)
	}
	return string(text)
}

func user(name, tags string) string {
	return fmt.Sprintf(`users {"name":%q,"password":"%[1]s-password","tags":%q}`, name, tags)
}

func allowed(user, vhost, configure, write, read string) string {
	return fmt.Sprintf(`permissions {"user":%q,"vhost":%q,"configure":%q,"write":%q,"read":%q}`, user, vhost, configure, write, read)
}

func policy(pattern, definition string) string {
	return fmt.Sprintf(`policies {"name":%q,"pattern":%[1]q,"definition":%s}`, pattern, definition)
}
