package system

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hibiken/asynq"

	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// asynqPoll is how often an idle server looks for tasks. With the default of a second, W5 would measure nothing else.
const asynqPoll = time.Millisecond

type asynqClient struct {
	redis     asynq.RedisClientOpt
	client    *asynq.Client
	inspector *asynq.Inspector
}

func startAsynq(ctx context.Context, r *Running) (client, error) {
	r.uses("asynq", "github.com/hibiken/asynq")
	ports, err := process.Ports(1)
	if err != nil {
		return nil, err
	}
	// With a connection for each goroutine, Redis can cover all their commands with one fsync.
	redis := asynq.RedisClientOpt{
		Addr: process.Address(ports[0]), Password: rand.Text(), PoolSize: workload.W3Queues * workload.Workers, ReadTimeout: time.Minute,
	}
	path := filepath.Join(r.group.Dir, "redis.conf")
	config := fmt.Sprintf("bind 127.0.0.1\nport %d\nrequirepass %s\nappendonly yes\nappendfsync always\nsave \"\"\n",
		ports[0], redis.Password)
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		return nil, err
	}
	if _, err := r.group.Start("redis", exec.Command(r.server.path, path), syscall.SIGKILL); err != nil {
		return nil, err
	}
	c := &asynqClient{redis, asynq.NewClient(redis), asynq.NewInspector(redis)}
	if err := r.group.Await(ctx, "Redis", func(context.Context) error { return c.client.Ping() }); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *asynqClient) Declare(context.Context, int) error { return nil }

func (c *asynqClient) Publish(ctx context.Context, queue int, body []byte) error {
	_, err := c.client.EnqueueContext(ctx, asynq.NewTask("bench", body), asynq.Queue(queueNames[queue]))
	return err
}

// Stream is not supported, since asynq has neither batches nor asynchronous calls.
func (c *asynqClient) Stream(context.Context, int, func([]byte) []byte) error {
	return errors.ErrUnsupported
}

// Consume starts a server for each queue, because a server fetches one task at a time.
func (c *asynqClient) Consume(_ context.Context, use workload.Consumers, handle func([]byte)) (func() error, error) {
	return startEach(use.Queues, func(queue int) (func() error, error) {
		server := asynq.NewServer(c.redis, asynq.Config{
			Concurrency: use.Handlers, Queues: map[string]int{queueNames[queue]: 1}, TaskCheckInterval: asynqPoll,
			LogLevel: asynq.ErrorLevel,
		})
		handler := asynq.HandlerFunc(func(_ context.Context, t *asynq.Task) error { handle(t.Payload()); return nil })
		return func() error { server.Shutdown(); return nil }, server.Start(handler)
	})
}

func (c *asynqClient) Purge(_ context.Context, queue int) (int, error) {
	return c.inspector.DeleteAllPendingTasks(queueNames[queue])
}

func (c *asynqClient) Close() error { return errors.Join(c.client.Close(), c.inspector.Close()) }
