package transient

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/rpc"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
	"github.com/boursemq/bourse/replicate"
)

// A node is this program, started again with childVariable set. It serves the methods of Node on its standard input and output.
const childVariable = "BOURSE_PEERS_NODE"

type childConfig struct {
	Dir, Secret string
	ID          uint64
	Members     map[uint64]string
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// ServeIfChild runs a node and never returns, if this process was started as one. main and TestMain must call it first.
func ServeIfChild() {
	if config := os.Getenv(childVariable); config != "" {
		fmt.Fprintln(os.Stderr, serve(config))
		os.Exit(1)
	}
}

func serve(config string) error {
	var c childConfig
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return err
	}
	silent := slog.New(slog.DiscardHandler)
	engine, err := replicate.Start(replicate.Config{
		Dir: c.Dir, NodeID: c.ID, RaftAddress: c.Members[c.ID], Members: c.Members, Secret: c.Secret, FastTransient: true, Logger: silent,
	})
	if err != nil {
		return err
	}
	b, err := bourse.NewBroker(context.Background(), bourse.Options{Engine: engine, Logger: silent})
	if err != nil {
		return err
	}
	if err := rpc.Register(&Node{broker: b}); err != nil {
		return err
	}
	rpc.ServeConn(pipes{os.Stdin, os.Stdout})
	return errors.New("the benchmark has ended")
}

// Node is the application in one process of the cluster. Its methods need no deadline, since the benchmark ends the process.
type Node struct {
	broker       *bourse.Broker
	subscription *bourse.Subscription
	received     atomic.Int64 // broadcasts
}

// Request holds the arguments of any method of Node.
type Request struct {
	Queue     bourse.Queue
	To        string // the queue to publish to
	Transient bool   // of the messages
	Until     time.Time
	First     bool // the node sends the first message round the ring
}

// Reply holds the results of any method of Node.
type Reply struct {
	Messages int
	Took     []time.Duration
	Queues   int // for broadcasts
	Leader   int // the index of the metadata group's leader
}

// Subscribe declares a queue, and subscribes to it for Forward or Drain.
func (n *Node) Subscribe(r Request, _ *Reply) (err error) {
	if err := n.broker.Declare(context.Background(), r.Queue); err != nil {
		return err
	}
	n.subscription, err = n.broker.Subscribe(context.Background(), r.Queue.Name, bourse.SubscribeOptions{Prefetch: workload.InFlight})
	return err
}

// Forward acks each message and then publishes one to the next node of a ring, so that a single message is on its way. Its body begins
// with the time, since all nodes have the same clock.
func (n *Node) Forward(r Request, reply *Reply) error {
	body := make([]byte, workload.BodyBytes)
	for wait := !r.First; ; wait = true {
		if wait {
			d, err := n.subscription.Next(context.Background())
			if err != nil {
				return err
			}
			reply.Took = append(reply.Took, time.Since(time.Unix(0, int64(binary.BigEndian.Uint64(d.Body)))))
			if err := d.Ack(); err != nil {
				return err
			}
		}
		now := time.Now()
		binary.BigEndian.PutUint64(body, uint64(now.UnixNano()))
		if err := n.publish(r, body); err != nil {
			return err
		}
		if now.After(r.Until) {
			return n.subscription.Close()
		}
	}
}

func (n *Node) publish(r Request, body []byte) error {
	return n.broker.Publish(context.Background(), bourse.Message{RoutingKey: r.To, Body: body, Transient: r.Transient, Mandatory: true})
}

// Fill publishes in a loop, and ends with an empty message.
func (n *Node) Fill(r Request, reply *Reply) error {
	body := make([]byte, workload.BodyBytes)
	for ; reply.Messages == 0 || time.Now().Before(r.Until); reply.Messages++ {
		if err := n.publish(r, body); err != nil {
			return err
		}
	}
	return n.publish(r, nil)
}

// Drain acks all messages up to an empty one.
func (n *Node) Drain(_ Request, reply *Reply) error {
	for ; ; reply.Messages++ {
		d, err := n.subscription.Next(context.Background())
		if err != nil {
			return err
		}
		if len(d.Body) == 0 {
			return errors.Join(d.AckSync(context.Background()), n.subscription.Close())
		}
		if err := d.Ack(); err != nil {
			return err
		}
	}
}

// Listen is one turn of the manual's loop for broadcasts. There is no second one, since a living node must not lose its queue here.
func (n *Node) Listen(Request, *Reply) error {
	queue := bourse.Queue{
		Name:      "broadcast." + rand.Text(),
		Transient: true, Exclusive: true, AutoDelete: true,
		MaxMessages: 10_000, Overflow: bourse.DropHead,
		MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Discard: true},
	}
	err := n.broker.Declare(context.Background(),
		bourse.Exchange{Name: "broadcast", Kind: bourse.Fanout}, queue, bourse.Binding{Exchange: "broadcast", Queue: queue.Name})
	if err != nil {
		return err
	}
	count := func(context.Context, *bourse.Delivery) error { n.received.Add(1); return nil }
	_, err = n.broker.StartWork(context.Background(), queue.Name, count, bourse.WorkOptions{})
	return err
}

// Broadcast publishes up to workload.Pace messages a second, and times each confirm.
func (n *Node) Broadcast(r Request, reply *Reply) error {
	m := bourse.Message{Exchange: "broadcast", Body: make([]byte, workload.BodyBytes), Transient: true}
	for pace := time.Tick(time.Second / workload.Pace); time.Now().Before(r.Until); <-pace {
		start := time.Now()
		if err := n.broker.Publish(context.Background(), m); err != nil {
			return fmt.Errorf("after %v: %w", time.Since(start), err)
		}
		reply.Took = append(reply.Took, time.Since(start))
	}
	return nil
}

// Look returns the broadcasts that the node has received, and its view of the cluster. It fails if the node is not ready.
func (n *Node) Look(_ Request, reply *Reply) error {
	stats, err := n.broker.StatsContext(context.Background())
	if err != nil {
		return err
	}
	if !n.broker.Health().Ready || stats.Cluster.Leader == 0 {
		return errors.New("the node is not ready")
	}
	reply.Messages = int(n.received.Load())
	reply.Leader = int(stats.Cluster.Leader) - 1
	for _, q := range stats.Queues {
		if strings.HasPrefix(q.Name, "broadcast.") {
			reply.Queues++
		}
	}
	return nil
}
