// Package quiet tests what programs log when they set no Logger.
package quiet

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
)

// Goal: without a Logger, faults reach slog.Default, and a healthy program logs a few lines and no warning. Method: programs with default
// settings start, work and stop, while the default logger writes to a buffer. So no test here is parallel.

const (
	secret = "a secret of the tests, which is long enough"
	jobs   = 50 // more than the lines that a program may log
)

// defaultLog holds what slog.Default gets during a test.
type defaultLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func captureDefault(t *testing.T) *defaultLog {
	log, before := new(defaultLog), slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(log, nil)))
	t.Cleanup(func() {
		slog.SetDefault(before)
		t.Log(log)
	})
	return log
}

func (l *defaultLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *defaultLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *defaultLog) await(t *testing.T, text string) {
	testenv.Until(t, func() bool { return strings.Contains(l.String(), text) }, text)
}

func open(t *testing.T, opts bourse.Options) *bourse.Broker {
	b, err := bourse.NewBroker(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() }) // after a failure of the test
	return b
}

// work is the life of a healthy program.
func work(t *testing.T, b *bourse.Broker) {
	_, err := b.Reconcile(t.Context(), bourse.ReconcileOptions{}, bourse.JobQueue("mail"))
	require.NoError(t, err)
	results := make(chan error)
	for range jobs {
		go func() { // waited for below
			_, err := b.Enqueue(t.Context(), "mail", bourse.Message{})
			results <- err
		}()
	}
	for range jobs {
		require.NoError(t, <-results)
	}
	ctx, stop := context.WithCancel(t.Context())
	var left sync.WaitGroup
	left.Add(jobs)
	go func() { left.Wait(); stop() }() // Work waits for it
	require.NoError(t, b.Work(ctx, "mail", func(context.Context, *bourse.Delivery) error { left.Done(); return nil }, bourse.WorkOptions{}))
}

func stop(t *testing.T, b *bourse.Broker) { require.NoError(t, b.Shutdown(t.Context())) }

// twice runs a program on an empty directory, and restarts it.
func twice(t *testing.T, opts bourse.Options) {
	opts.Dir = t.TempDir()
	for range 2 {
		b := open(t, opts)
		work(t, b)
		stop(t, b)
	}
}

func listen(t *testing.T) net.Listener {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return l
}

func serveAMQP(t *testing.T, b *bourse.Broker) (_ *amqp.Server, address string) {
	server, err := amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{"worker": "password"})})
	require.NoError(t, err)
	l := listen(t)
	go func() { _ = server.Serve(l) }() // it ends with the broker
	return server, l.Addr().String()
}

func remoteClient(t *testing.T) {
	server := open(t, bourse.Options{Dir: t.TempDir()})
	client := remotetest.Dial(t, remotetest.Serve(t, server, remote.ServerOptions{}))
	work(t, client)
	stop(t, client)
	stop(t, server)
}

func amqpClient(t *testing.T) {
	b := open(t, bourse.Options{Dir: t.TempDir()})
	server, address := serveAMQP(t, b)
	conn, err := amqp091.Dial("amqp://worker:password@" + address)
	require.NoError(t, err)
	ch, err := conn.Channel()
	require.NoError(t, err)
	_, err = ch.QueueDeclare("mail", true, false, false, false, nil)
	require.NoError(t, err)
	deliveries, err := ch.Consume("mail", "", false, false, false, false, nil)
	require.NoError(t, err)
	for range jobs {
		require.NoError(t, ch.PublishWithContext(t.Context(), "", "mail", false, false, amqp091.Publishing{}))
		require.NoError(t, (<-deliveries).Ack(false))
	}
	require.NoError(t, conn.Close())
	require.NoError(t, server.Shutdown(t.Context()))
	stop(t, b)
}

// oneNode forms a cluster of one, and restarts it.
func oneNode(t *testing.T) {
	l := listen(t)
	cfg := replicate.Config{Name: "web", Dir: t.TempDir(), Listen: l.Addr().String(), Expect: 1, Secret: secret}
	require.NoError(t, l.Close())
	for range 2 {
		node, err := replicate.Start(cfg)
		require.NoError(t, err)
		b := open(t, bourse.Options{Engine: node})
		work(t, b)
		stop(t, b)
	}
}

// cluster forms a cluster of three, restarts one node as a deploy does, stops all nodes at once, and does all that again.
func cluster(t *testing.T) {
	var join, dirs []string
	var ports []net.Listener
	for range 3 {
		l := listen(t)
		ports = append(ports, l)
		join = append(join, l.Addr().String())
		dirs = append(dirs, t.TempDir())
	}
	for _, l := range ports {
		require.NoError(t, l.Close())
	}
	start := func(i int) *bourse.Broker {
		cfg := replicate.Config{Name: fmt.Sprint("web-", i), Dir: dirs[i], Listen: join[i], Join: join, Expect: 3, Secret: secret}
		node, err := replicate.Start(cfg)
		require.NoError(t, err)
		return open(t, bourse.Options{Engine: node})
	}
	for range 2 {
		all := []*bourse.Broker{start(0), start(1), start(2)}
		awaitSafe := func() {
			for _, b := range all {
				testenv.Until(t, func() bool { h := b.Health(); return h.Ready && h.SafeToStop })
			}
		}
		work(t, all[0])
		awaitSafe()
		stop(t, all[0])
		work(t, all[1])
		all[0] = start(0)
		awaitSafe()
		results := make(chan error)
		for _, b := range all {
			go func() { results <- b.Shutdown(t.Context()) }() // waited for below
		}
		for range all {
			require.NoError(t, <-results)
		}
	}
}

// slowMachine matches what a cluster rightly reports if a restart or an fsync takes seconds.
var slowMachine = regexp.MustCompile(`.* (kind=(unreachable|at_risk|under_replicated|no_majority|disk_slow) |until it is ready).*\n`)

func TestHealthyProgramLogsNoWarning(t *testing.T) {
	withBucket := func(wait bool) func(*testing.T) {
		return func(t *testing.T) {
			twice(t, bourse.Options{Offsite: bourse.Offsite{Bucket: buckettest.New(), Wait: wait}})
		}
	}
	for name, program := range map[string]struct {
		run   func(*testing.T)
		lines int // at most, of all its processes and starts
	}{
		"single process":    {func(t *testing.T) { twice(t, bourse.Options{}) }, 1},
		"bucket":            {withBucket(false), 6},
		"bucket, with Wait": {withBucket(true), 6},
		"remote":            {remoteClient, 3},
		"AMQP":              {amqpClient, 1},
		"one node":          {oneNode, 10},
		"cluster":           {cluster, 30},
	} {
		t.Run(name, func(t *testing.T) {
			log := captureDefault(t)
			program.run(t)
			text := slowMachine.ReplaceAllString(log.String(), "")
			require.Empty(t, regexp.MustCompile(`level=(WARN|ERROR).*`).FindAllString(text, -1))
			require.Contains(t, text, "level=INFO")
			require.LessOrEqual(t, strings.Count(text, "\n"), program.lines)
		})
	}
}

func TestFaultsReachTheDefaultLogger(t *testing.T) {
	panics := func(t *testing.T, log *defaultLog, b *bourse.Broker) {
		require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "mail", MaxRetries: 1}))
		_, err := b.Enqueue(t.Context(), "mail", bourse.Message{})
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var working sync.WaitGroup
		defer working.Wait()
		defer cancel()
		working.Go(func() {
			_ = b.Work(ctx, "mail", func(context.Context, *bourse.Delivery) error { panic("planted") }, bourse.WorkOptions{})
		})
		log.await(t, "panicked")
		log.await(t, "a message is parked")
	}
	for name, fault := range map[string]func(*testing.T, *defaultLog, *bourse.Broker){
		"a handler panics": panics,
		"a handler of a remote client panics": func(t *testing.T, log *defaultLog, b *bourse.Broker) {
			panics(t, log, remotetest.Dial(t, remotetest.Serve(t, b, remote.ServerOptions{})))
		},
		"a login to AMQP is wrong": func(t *testing.T, log *defaultLog, b *bourse.Broker) {
			_, address := serveAMQP(t, b)
			_, err := amqp091.Dial("amqp://worker:wrong@" + address)
			require.Error(t, err)
			log.await(t, "level=WARN")
		},
		"a login to the management API is wrong": func(t *testing.T, log *defaultLog, b *bourse.Broker) {
			server, _ := serveAMQP(t, b)
			refuse := func(context.Context, string, string) (management.User, error) {
				return management.User{}, bourse.ErrNotFound
			}
			api, err := management.NewHandler(server, management.Options{Login: refuse})
			require.NoError(t, err)
			defer api.Close()
			request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/overview", nil)
			request.SetBasicAuth("worker", "wrong")
			api.ServeHTTP(httptest.NewRecorder(), request)
			log.await(t, "a login to the management API was refused")
		},
	} {
		t.Run(name, func(t *testing.T) {
			log := captureDefault(t)
			fault(t, log, open(t, bourse.Options{InMemory: true}))
		})
	}
}
