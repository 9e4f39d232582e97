// Command upgrade is the node of TestClusterUpgrade. It is built with the last release and with this one, so it uses only the API of
// both. Its arguments are a replicate.Config as JSON and a prefix for message ids. It publishes and works until it is told to stop, reads
// one request a line, and prints one event a line.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
)

var (
	dedup = bourse.Dedup{Window: time.Hour}
	// The last queue keeps its backlog until the end.
	queues = []bourse.Queue{
		{Name: "jobs", MaxRetries: 1000, Dedup: dedup, Status: bourse.StatusMemory{Window: time.Hour}},
		{Name: "rated", MaxRetries: 1000, Rate: bourse.Rate{Deliveries: 1000, Per: time.Second, Burst: 200}},
		{Name: "kept", MaxRetries: 1000},
	}
)

func must(err error) {
	if err != nil {
		fmt.Println("fatal", err)
		os.Exit(1)
	}
}

func main() {
	var cfg replicate.Config
	must(json.Unmarshal([]byte(os.Args[1]), &cfg))
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{Level: slog.LevelWarn}))
	node, err := replicate.Start(cfg)
	must(err)
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node, Logger: cfg.Logger})
	must(err)

	load, calm := context.WithCancel(ctx)
	var publishers sync.WaitGroup
	publishers.Go(func() {
		for b.Declare(ctx, queues[0], queues[1], queues[2]) != nil {
			time.Sleep(10 * time.Millisecond)
		}
		_, err := b.StartWorkQueues(ctx, map[string]int{"jobs": 1, "rated": 1}, handle, bourse.WorkOptions{Concurrency: 8})
		must(err)
		for _, q := range queues {
			publishers.Go(func() { publish(load, b, q.Name) })
		}
		runRecordedJobs(ctx, load, b, os.Args[2])
	})
	for requests := bufio.NewScanner(os.Stdin); requests.Scan(); {
		request, argument, _ := strings.Cut(requests.Text(), " ")
		switch request {
		case "features":
			fmt.Println("answer", node.Features())
		case "lacking":
			fmt.Println("answer", node.Lacking(engine.Feature(argument)))
		case "read":
			fmt.Println("answer", errors.Join(readBacklog(ctx, b), readRecordedJobs(ctx, b)))
		case "drain":
			calm()
			publishers.Wait()
			_, err := b.StartWork(ctx, "kept", handle, bourse.WorkOptions{Concurrency: 8, Prefetch: 200})
			fmt.Println("answer", err)
		}
	}
	calm()
	limit, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := b.Shutdown(limit); err != nil {
		fmt.Println("shutdown", err)
	}
}

func publish(ctx context.Context, b *bourse.Broker, queue string) {
	for n := 0; ctx.Err() == nil; n++ {
		m := bourse.Message{ID: fmt.Sprint(os.Args[2], "-", queue, "-", n), Body: make([]byte, 2000), Priority: uint8(n % 10)}
		copy(m.Body, m.ID)
		if queue == "jobs" {
			m.GroupID = fmt.Sprint(n % 20)
		}
		if _, err := b.Enqueue(ctx, queue, m); err == nil {
			fmt.Println("confirmed", m.ID)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// handle fails a tenth of the jobs once, so that the new rules have last errors to keep.
func handle(_ context.Context, d *bourse.Delivery) error {
	if string(d.Body[:len(d.ID)]) != d.ID {
		must(fmt.Errorf("%s has the body of another message", d.ID))
	}
	if d.Priority == 0 && d.Failures == 0 {
		return errors.New("not yet")
	}
	fmt.Println("done", d.ID)
	return nil
}

// readBacklog reads each message of the queue that keeps its backlog.
func readBacklog(ctx context.Context, b *bourse.Broker) error {
	for m, err := range b.Browse(ctx, "kept", bourse.BrowseOptions{}) {
		if err != nil {
			return err
		}
		if !strings.HasPrefix(string(m.Body), m.ID) {
			return fmt.Errorf("%s has the body of another message", m.ID)
		}
	}
	return nil
}
