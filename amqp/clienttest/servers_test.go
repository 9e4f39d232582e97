//go:build linux

package clienttest

import (
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

var programs = flag.String("programs", "", "the `directory` for the programs under test; those that it has already are not built again")

func TestMain(m *testing.M) {
	flag.Parse()
	if *programs == "" {
		dir, err := os.MkdirTemp("", "clienttest")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(dir)
		*programs = dir
	}
	m.Run()
}

// program builds a main package, which is named by its path in the repository.
func program(t *testing.T, pkg string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join(*programs, filepath.Base(pkg)))
	require.NoError(t, err)
	if _, err := os.Stat(path); err != nil {
		out, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../../"+pkg, "-ldflags=-w", "-o", path).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	return path
}

// node is `bourse serve` or `bourse-node serve`, with a directory and addresses that last through restarts.
type node struct {
	*process
	name, url, http, password string
	args, env                 []string
}

// nodes is either a single process or the members of a cluster.
type nodes []*node

func newNode(t *testing.T, name, pkg string) *node {
	address := freeAddress(t)
	n := &node{name: name, http: freeAddress(t), password: rand.Text()}
	n.url = "amqp://test:" + n.password + "@" + address + "/%2F"
	n.args = []string{program(t, pkg), "serve", "-dir", t.TempDir(), "-listen", "off", "-http", n.http, "-amqp", address}
	n.env = []string{"BOURSE_LOGIN=test:" + n.password, "BOURSE_AMQP_LOGINS=test:" + n.password}
	return n
}

func startSingle(t *testing.T) nodes {
	all := nodes{newNode(t, "the server", "cmd/bourse")}
	all[0].start(t)
	all.awaitHealth(t)
	return all
}

func startCluster(t *testing.T) nodes { return startClusterWith(t) }

func startClusterWith(t *testing.T, options ...string) (all nodes) {
	raft, secret := []string{freeAddress(t), freeAddress(t), freeAddress(t)}, rand.Text()+rand.Text()
	for i, address := range raft {
		n := newNode(t, fmt.Sprint("node ", i+1), "replicate/cmd/bourse-node")
		n.args = append(n.args, "-raft-listen", address, "-join", strings.Join(raft, ","), "-expect", "3")
		n.args = append(n.args, options...)
		n.env = append(n.env, "BOURSE_SECRET="+secret)
		n.start(t)
		all = append(all, n)
	}
	all.awaitHealth(t)
	return all
}

func (n *node) start(t *testing.T) {
	cmd := exec.Command(n.args[0], n.args[1:]...)
	cmd.Env = n.env
	n.process = start(t, n.name, cmd)
}

// ask reads a path of the HTTP API into answer, and reports whether that has worked.
func (n *node) ask(t *testing.T, path string, answer any) bool {
	t.Helper()
	require.True(t, n.running(), "%s has ended", n.name)
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.http+"/admin"+path, nil)
	require.NoError(t, err)
	request.SetBasicAuth("test", n.password)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK && json.NewDecoder(response.Body).Decode(answer) == nil
}

// awaitHealth waits until every node is ready and, in a cluster, safe to stop.
func (all nodes) awaitHealth(t *testing.T) {
	t.Helper()
	for _, n := range all {
		poll(t, "the health of "+n.name, func() bool {
			if !n.ask(t, "/health/ready", new(any)) || len(all) > 1 && !n.ask(t, "/health/safe-to-stop", new(any)) {
				return false
			}
			conn, _, err := n.dial()
			return err == nil && conn.Close() == nil
		})
	}
}

// dial opens a connection and a channel. It asks for long heartbeats, so that a busy machine does not end the connection.
func (n *node) dial() (*amqp091.Connection, *amqp091.Channel, error) {
	conn, err := amqp091.DialConfig(n.url+"?heartbeat=120", amqp091.Config{Dial: amqp091.DefaultDial(testenv.Limit)})
	if err != nil {
		return nil, nil, err
	}
	ch, err := conn.Channel()
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, ch, nil
}

// client is a channel on a connection of its own. Its helpers fail the test after an error.
type client struct {
	*amqp091.Channel
	t    *testing.T
	conn *amqp091.Connection
}

func (n *node) connect(t *testing.T) client {
	t.Helper()
	conn, ch, err := n.dial()
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return client{ch, t, conn}
}

// confirming is connect in confirm mode.
func (n *node) confirming(t *testing.T) client {
	t.Helper()
	c := n.connect(t)
	require.NoError(t, c.Confirm(false))
	return c
}

// declare declares a durable queue.
func (c client) declare(queue string, args amqp091.Table) {
	c.t.Helper()
	_, err := c.QueueDeclare(queue, true, false, false, false, args)
	require.NoError(c.t, err)
}

// send publishes a persistent message, and waits for its confirm in confirm mode.
func (c client) send(exchange, key, body string) {
	c.t.Helper()
	c.publish(exchange, key, amqp091.Publishing{Body: []byte(body), DeliveryMode: amqp091.Persistent})
}

func (c client) publish(exchange, key string, m amqp091.Publishing) {
	c.t.Helper()
	ctx, cancel := testenv.Context(c.t.Context())
	defer cancel()
	confirm, err := c.PublishWithDeferredConfirmWithContext(ctx, exchange, key, false, false, m)
	require.NoError(c.t, err)
	if confirm != nil {
		acked, err := confirm.WaitContext(ctx)
		require.NoError(c.t, err)
		require.True(c.t, acked, "the publish to %q with the key %q was not confirmed", exchange, key)
	}
}

// consume starts a consumer whose tag is the name of the queue.
func (c client) consume(queue string, autoAck bool) <-chan amqp091.Delivery {
	c.t.Helper()
	deliveries, err := c.Consume(queue, queue, autoAck, false, false, false, nil)
	require.NoError(c.t, err)
	return deliveries
}

// get returns the next message, which must be there already.
func (c client) get(queue string, autoAck bool) amqp091.Delivery {
	c.t.Helper()
	d, ok, err := c.Get(queue, autoAck)
	require.NoError(c.t, err)
	require.True(c.t, ok, "%s is empty", queue)
	return d
}

// inspect is a passive declare of a queue that must exist.
func (c client) inspect(queue string) amqp091.Queue {
	c.t.Helper()
	q, err := c.QueueDeclarePassive(queue, false, false, false, false, nil)
	require.NoError(c.t, err)
	return q
}

// code makes a call on a new channel, and returns the code of the exception, or 0.
func (c client) code(call func(*amqp091.Channel) error) int {
	c.t.Helper()
	ch, err := c.conn.Channel()
	require.NoError(c.t, err)
	defer ch.Close()
	err = call(ch)
	if err == nil {
		return 0
	}
	var exception *amqp091.Error
	require.ErrorAs(c.t, err, &exception)
	return exception.Code
}

func passive(queue string) func(*amqp091.Channel) error {
	return func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclarePassive(queue, false, false, false, false, nil)
		return err
	}
}
