// Python is a Go service whose jobs are done by a Python worker. The worker uses pika, a client for RabbitMQ.
//
//	python3 -m pip install pika
//	go run ./examples/python
//
// The service embeds the broker and serves it over AMQP. Retries and job status work as with a handler in Go. The service starts the worker
// only to keep the demonstration in one command: all that the worker needs is the URL.
package main

import (
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
)

//go:embed worker.py
var workerScript string

// Image is the argument of a job. The worker gets it as JSON.
type Image struct {
	Name string `json:"name"`
}

var resize = bourse.Kind[Image]{Name: "resize", Queue: "images"}

func main() {
	python := flag.String("python", "python3", "an interpreter that has pika")
	flag.Parse()
	if err := run(context.Background(), *python); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, python string) error {
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	if err != nil {
		return err
	}
	defer b.Close()
	images := bourse.Queue{Name: "images", MaxRetries: 2, Retry: bourse.DefaultBackoff, Status: bourse.StatusMemory{Window: time.Hour}}
	if err := b.Declare(ctx, images); err != nil {
		return err
	}

	password := rand.Text()
	server, err := amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{"worker": password})})
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() { stop(server.Serve(l)) }() // ends with Shutdown

	worker := exec.Command(python, "-u", "-c", workerScript)
	worker.Env = append(os.Environ(), fmt.Sprintf("AMQP_URL=amqp://worker:%s@%s/%%2F", password, l.Addr()))
	worker.Stdout = os.Stdout
	worker.Stderr = os.Stderr
	go func() { stop(errors.Join(errors.New("the worker has ended"), worker.Run())) }() // ends with the worker's connection

	for _, name := range []string{"cat.png", "flaky.png", "notes.txt"} {
		id, err := resize.Enqueue(ctx, b, Image{Name: name})
		if err != nil {
			return errors.Join(err, context.Cause(ctx))
		}
		status, err := b.Wait(ctx, "images", id)
		if err != nil {
			return errors.Join(err, context.Cause(ctx))
		}
		fmt.Printf("Go: %s is %s after attempt %d\n", name, status.State, status.Attempt)
	}

	shutdown, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return server.Shutdown(shutdown)
}
