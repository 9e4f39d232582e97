package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/replicate"
)

var serveCommand = cli.Command{
	Name: "serve",
	Args: "-dir DIR -join ADDRESSES -expect N [options]",
	Does: "runs a node for other processes, with the web UI, metrics and health probes",
	Flags: cli.WithVariables([]cli.Flag{
		{Name: "dir", Arg: "DIR", Default: "", Usage: "the data directory of this node; it is created if necessary"},
		{Name: "leave-on-stop", Arg: "TIME", Default: time.Duration(0),
			Usage: "after a signal, leave the cluster within this time, if enough other nodes keep running for its voters and replicas;" +
				" default: stay"},
		{Name: "hold-features", Default: false,
			Usage: "start no new features after an upgrade, so that all nodes can roll back; see Config.HoldFeatures"},
		{Name: "fast-transient", Default: false,
			Usage: "keep exclusive queues in memory, and confirm transient messages before they are stored; see Config.FastTransient"},
	}, clusterFlags, cli.ServeFlags),
	More: cli.ServeNotes + `
All nodes can have the same options. The secret authenticates the nodes to each other, and makes the tokens of clients.
A node that is removed from its cluster says so and exits with status 0; one that the cluster has replaced fails.
At its next start either moves its data aside, and joins as a new node.
`,
	Run: serve,
}

func serve(c cli.Call) error {
	var node *replicate.Node
	err := c.Serve(func(opts bourse.Options) (s cli.Served, err error) {
		leave := cli.Option[time.Duration](c, "leave-on-stop")
		if leave < 0 {
			return s, fmt.Errorf("-leave-on-stop is %v, want a time such as 1m", leave)
		}
		cfg, err := clusterConfig(c, opts.Dir)
		if err != nil {
			return s, err
		}
		cfg.HoldFeatures = cli.Option[bool](c, "hold-features")
		cfg.FastTransient = cli.Option[bool](c, "fast-transient")
		cfg.Logger = opts.Logger
		node, err = replicate.Start(cfg)
		if err != nil {
			return s, withOption(err)
		}
		opts.Dir = ""
		opts.Engine = node
		s.Facts = [][2]string{{"node", node.Name()}}
		s.Ended = node.Removed()
		s.Failure = direct.PartsOf(node).Disk.Failure
		s.SetDefinitions = node.SetDefinitions
		s.BeforeStop = func() error {
			defer node.HandOver() // so that other nodes which stop wait for this one, whose AMQP clients settle before Shutdown begins
			if leave > 0 {
				return leaveWithin(c, node, leave)
			}
			return nil
		}
		s.Broker, err = bourse.NewBroker(c.Context(), opts)
		return s, err
	})
	if err == nil && node != nil && node.Replaced() {
		return errors.New("this node was away for so long that the cluster has replaced it; start it again, and it joins as a new node")
	}
	// A supervisor should not restart a removed node, so that is no failure.
	if err == nil && node != nil && chans.IsClosed(node.Removed()) {
		return c.Print("this node was removed from its cluster; if it is started again, it joins as a new node")
	}
	return err
}

func leaveWithin(c cli.Call, node *replicate.Node, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := node.LeaveOnStop(ctx); errors.Is(err, replicate.ErrStillMember) {
		return c.Print("this node stops as a member, so keep its directory: " + err.Error())
	} else if err != nil {
		return fmt.Errorf("the node has stopped, and may still be a member; see bourse cluster at another node: %w", err)
	}
	return nil
}
