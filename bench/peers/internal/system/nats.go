package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/boursemq/bourse/bench/peers/internal/process"
)

// natsNode is a server and the connections to it. Publishers and consumers do not share one, as with RabbitMQ.
type natsNode struct {
	*process.Process
	name                string
	publisher, consumer jetstream.JetStream
}

// startNATS returns a set-up of n servers.
func startNATS(n int, fsync bool) func(context.Context, *Running) (client, error) {
	return func(ctx context.Context, r *Running) (client, error) {
		r.uses("nats.go", "github.com/nats-io/nats.go")
		ports, err := process.Ports(2 * n)
		if err != nil {
			return nil, err
		}
		c := &natsClient{group: r.group}
		for i := range n {
			node := &natsNode{name: fmt.Sprint("nats", i+1)}
			path := filepath.Join(r.group.Dir, node.name+".conf")
			if err := os.WriteFile(path, []byte(natsConfig(r.group.Dir, node.name, i, ports[:n], ports[n:], fsync)), 0o600); err != nil {
				return nil, err
			}
			node.Process, err = r.group.Start(node.name, exec.Command(r.server.path, "-c", path), syscall.SIGKILL)
			if err != nil {
				return nil, err
			}
			c.nodes = append(c.nodes, node)
		}
		for i, node := range c.nodes {
			for _, js := range []*jetstream.JetStream{&node.publisher, &node.consumer} {
				err := r.group.Await(ctx, "NATS", func(context.Context) (err error) { *js, err = connectNATS(ports[i]); return err })
				if err != nil {
					return nil, errors.Join(err, c.Close())
				}
			}
		}
		return c, nil
	}
}

func natsConfig(dir, name string, i int, clientPorts, routePorts []int, fsync bool) string {
	interval := ""
	if fsync {
		interval = ", sync_interval: always"
	}
	config := fmt.Sprintf("server_name: %s\nlisten: %q\njetstream { store_dir: %q%s }\n",
		name, process.Address(clientPorts[i]), nodeDir(dir, i), interval)
	if len(routePorts) == 1 {
		return config
	}
	var routes []string
	for _, port := range routePorts {
		routes = append(routes, fmt.Sprintf("%q", "nats://"+process.Address(port)))
	}
	return config + fmt.Sprintf("cluster { name: bench, listen: %q, routes: [%s] }\n",
		process.Address(routePorts[i]), strings.Join(routes, ", "))
}

func connectNATS(port int) (jetstream.JetStream, error) {
	conn, err := nats.Connect("nats://"+process.Address(port), nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	return jetstream.New(conn)
}
