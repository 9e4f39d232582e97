package transient

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/boursemq/bourse/bench"
	"github.com/boursemq/bourse/bench/peers/internal/process"
)

const nodes = 3

// cluster is three processes with TLS. Their indexes wrap around, so i+1 is always another node.
type cluster struct {
	group     process.Group
	processes []*process.Process
	clients   []*rpc.Client
}

// withCluster calls f with a new cluster, whose data is in a new directory in parent.
func withCluster(ctx context.Context, parent string, f func(*cluster) error) (err error) {
	var c cluster
	c.group.Dir, err = bench.Dir(parent)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.group.Failure(), c.group.Close()) }()
	ports, err := process.Ports(nodes)
	if err != nil {
		return err
	}
	config := childConfig{Secret: rand.Text() + rand.Text(), Members: map[uint64]string{}}
	for i, port := range ports {
		config.Members[uint64(i+1)] = process.Address(port)
	}
	for i := range nodes {
		config.ID = uint64(i + 1)
		config.Dir = filepath.Join(c.group.Dir, fmt.Sprint("node", config.ID))
		if err := c.start(config); err != nil {
			return err
		}
	}
	for i := range nodes {
		if _, err := c.await(ctx, i, "the cluster", func(Reply) bool { return true }); err != nil {
			return err
		}
	}
	return f(&c)
}

func (c *cluster) start(config childConfig) error {
	self, selfErr := os.Executable()
	text, textErr := json.Marshal(config)
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), childVariable+"="+string(text))
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(selfErr, textErr, inErr, outErr); err != nil {
		return err
	}
	p, err := c.group.Start(fmt.Sprint("bourse", config.ID), cmd, syscall.SIGKILL)
	if err != nil {
		return err
	}
	c.processes = append(c.processes, p)
	c.clients = append(c.clients, rpc.NewClient(pipes{out, in})) // ends with the process
	return nil
}

// call runs a method of Node in the process with index i.
func (c *cluster) call(ctx context.Context, i int, method string, r Request) (Reply, error) {
	var reply Reply
	var err error
	select {
	case call := <-c.clients[i%nodes].Go("Node."+method, r, &reply, nil).Done:
		err = call.Error
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return Reply{}, fmt.Errorf("%s on node %d: %w", method, i%nodes+1, err)
	}
	return reply, nil
}

// await returns what Node.Look sees on a node, once that is wanted.
func (c *cluster) await(ctx context.Context, i int, what string, wanted func(Reply) bool) (seen Reply, _ error) {
	err := c.group.Await(ctx, what, func(ctx context.Context) error {
		reply, err := c.call(ctx, i, "Look", Request{})
		if err != nil {
			return err
		}
		seen = reply
		if !wanted(seen) {
			return fmt.Errorf("node %d has received %d broadcasts, and knows %d queues for them", i%nodes+1, seen.Messages, seen.Queues)
		}
		return nil
	})
	return seen, err
}

// together calls f for 0 to n-1 at the same time. The first error ends the other calls.
func together(ctx context.Context, n int, f func(ctx context.Context, i int) (Reply, error)) ([]Reply, error) {
	replies := make([]Reply, n)
	group, ctx := errgroup.WithContext(ctx)
	for i := range n {
		group.Go(func() (err error) { // awaited below
			replies[i], err = f(ctx, i)
			return err
		})
	}
	return replies, group.Wait()
}
