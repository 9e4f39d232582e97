package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
)

// open is all that differs between the application as one process and as a cluster. Every instance runs these same lines.
func open(ctx context.Context, volume, listen string, join []string) (*bourse.Broker, error) {
	single := filepath.Join(volume, "single")
	if len(join) == 0 {
		return bourse.NewBroker(ctx, bourse.Options{Dir: single})
	}
	cfg := replicate.Config{
		Name: os.Getenv("BOURSE_NAME"), // unique, and the same for the instance that replaces this one

		Dir: filepath.Join(volume, "node"), Listen: listen, Join: join, Expect: 3, Secret: os.Getenv("BOURSE_SECRET"),
	}
	if err := replicate.Import(ctx, cfg, single); err != nil && !errors.Is(err, replicate.ErrNothingToImport) {
		return nil, err
	}
	node, err := replicate.Start(cfg)
	if err != nil {
		return nil, err
	}
	return bourse.NewBroker(ctx, bourse.Options{Engine: node})
}

// instance is the application: it publishes jobs and works on them, and reports both on stdout. It ends with stdin, or when its node
// fails or is removed from the cluster.
func instance(ctx context.Context, volume, listen string, join []string) error {
	b, err := open(ctx, volume, listen, join)
	if err != nil {
		return err
	}
	stats, err := b.StatsContext(ctx)
	if err != nil {
		return err
	}
	fmt.Println("node", stats.Cluster.Node)
	if err := b.Declare(ctx, bourse.Queue{Name: "jobs"}); err != nil {
		return err
	}
	publishing, stopPublishing := context.WithCancel(ctx)
	defer stopPublishing()
	go publish(publishing, b) // these three end with the process
	go report(b)
	go obey(ctx, b, stopPublishing)
	err = b.Work(ctx, "jobs", func(_ context.Context, d *bourse.Delivery) error {
		fmt.Println("done", d.ID)
		return nil
	}, bourse.WorkOptions{Concurrency: 8})
	if errors.Is(err, bourse.ErrClosed) {
		err = nil
	}
	return errors.Join(err, b.Close())
}

// publish delays each job by a second, so that there are always jobs that the next change could lose.
func publish(ctx context.Context, b *bourse.Broker) {
	for pace := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-pace {
		id := rand.Text()
		switch _, err := b.Enqueue(ctx, "jobs", bourse.Message{ID: id, Delay: time.Second}); {
		case err == nil:
			fmt.Println("confirmed", id)
		case ctx.Err() == nil && !errors.Is(err, bourse.ErrClosed):
			log.Println("not confirmed:", err)
		}
	}
	fmt.Println("quiet now")
}

// report says how many members there are, and how many of them are voters that are up.
func report(b *bourse.Broker) {
	for range time.Tick(100 * time.Millisecond) {
		stats, err := b.StatsContext(context.Background())
		if err != nil {
			return // the broker is closed
		}
		members, voters := stats.Cluster.Members, 0
		for _, m := range members {
			if m.Role == engine.RoleVoter && m.State == engine.MemberUp && m.Change == "" {
				voters++
			}
		}
		fmt.Println("voters", voters, "of", len(members))
	}
}

// obey takes the place of an operator, who would use bourse cluster or the web UI.
func obey(ctx context.Context, b *bourse.Broker, stopPublishing func()) {
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		order, argument, _ := strings.Cut(orders.Text(), " ")
		n, err := strconv.Atoi(argument)
		switch order {
		case "voters":
			err = b.SetVoters(ctx, n)
		case "remove":
			err = b.RemoveNode(ctx, uint64(n))
		case "quiet":
			stopPublishing()
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	if err := b.Shutdown(ctx); err != nil {
		log.Fatal(err)
	}
}
