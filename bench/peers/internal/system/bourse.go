package system

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
)

// silent keeps log records out of the results.
var silent = slog.New(slog.DiscardHandler)

// startEmbedded opens a broker in this process, with default options.
func startEmbedded(ctx context.Context, r *Running) (client, error) {
	return newBourseClient(r, 1, func(int) (*bourse.Broker, error) { return node{Dir: nodeDir(r.group.Dir, 0)}.open(ctx) })
}

// startPreallocated opens a broker in this process, with as much preallocated log as the floor has.
func startPreallocated(ctx context.Context, r *Running) (client, error) {
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: nodeDir(r.group.Dir, 0), Preallocate: r.env.logBytes(), Logger: silent})
	if err != nil {
		return nil, err
	}
	err = r.group.Await(ctx, "the log", func(context.Context) error {
		stats, err := b.StatsContext(ctx)
		if err != nil {
			return err
		}
		if stats.Storage.Bytes < r.env.logBytes() {
			return errors.New("it is not preallocated yet")
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return &bourseClient{running: r, brokers: []*bourse.Broker{b}}, nil
}

// node is what a broker is opened from. Without Members it is a single process.
type node struct {
	Dir     string
	ID      uint64
	Members map[uint64]string
	Listen  string // differs from the address in Members if a relay is in between
	Secret  string // of the cluster and of its clients; "": no TLS
}

// newNodes returns the nodes of a cluster, or a single process if n is 1.
func (r *Running) newNodes(n int, secret string) (nodes []node, _ error) {
	if n == 1 {
		return []node{{Dir: nodeDir(r.group.Dir, 0), ID: 1, Secret: secret}}, nil
	}
	ports, err := process.Ports(n)
	if err != nil {
		return nil, err
	}
	var listen []string
	for _, port := range ports {
		listen = append(listen, process.Address(port))
	}
	addresses, err := r.delays.oneHopFrom(listen)
	if err != nil {
		return nil, err
	}
	members := map[uint64]string{}
	for i, address := range addresses {
		id := uint64(i + 1)
		members[id] = address
		nodes = append(nodes, node{Dir: nodeDir(r.group.Dir, i), ID: id, Members: members, Listen: listen[i], Secret: secret})
	}
	return nodes, nil
}

func (n node) open(ctx context.Context) (*bourse.Broker, error) {
	if n.Members == nil {
		return bourse.NewBroker(ctx, bourse.Options{Dir: n.Dir, Logger: silent})
	}
	engine, err := replicate.Start(replicate.Config{
		Dir: n.Dir, NodeID: n.ID, RaftAddress: n.Members[n.ID], Listen: n.Listen, Members: n.Members,
		Secret: n.Secret, InsecureLoopback: n.Secret == "", Logger: silent,
		KeepLeaders: true, // otherwise a client could end up at the leader in the middle of a round
	})
	if err != nil {
		return nil, err
	}
	return bourse.NewBroker(ctx, bourse.Options{Engine: engine, Logger: silent})
}

// startEmbeddedCluster opens three nodes in this process.
func startEmbeddedCluster(ctx context.Context, r *Running) (client, error) {
	nodes, err := r.newNodes(3, "")
	if err != nil {
		return nil, err
	}
	return newBourseClient(r, len(nodes), func(i int) (*bourse.Broker, error) { return nodes[i].open(ctx) })
}

// startServers returns a set-up of n processes, with a client of package remote for each.
func startServers(n int) func(context.Context, *Running) (client, error) {
	return func(ctx context.Context, r *Running) (client, error) {
		secret := rand.Text() + rand.Text()
		token, err := remote.NewToken(secret, "bench")
		if err != nil {
			return nil, err
		}
		addresses, err := r.startChildren(ctx, n, secret, false)
		if err != nil {
			return nil, err
		}
		return newBourseClient(r, n, func(i int) (*bourse.Broker, error) {
			return remote.Dial(ctx, addresses[i], remote.Options{Token: token, Logger: silent})
		})
	}
}

func newBourseClient(r *Running, n int, open func(i int) (*bourse.Broker, error)) (client, error) {
	c := &bourseClient{running: r, brokers: make([]*bourse.Broker, n)}
	if err := concurrently(n, func(i int) (err error) { c.brokers[i], err = open(i); return err }); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// startListener starts a process that serves AMQP.
func startListener(ctx context.Context, r *Running) (client, error) {
	password := rand.Text()
	addresses, err := r.startChildren(ctx, 1, password, true)
	if err != nil {
		return nil, err
	}
	return newAMQPClient(r, []string{amqpURL(password, addresses[0])}, nil), nil
}
