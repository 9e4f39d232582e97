// Workers runs a web process and two worker processes with one broker, and shows that a kill loses no job and a deploy disturbs none.
//
//	go run ./examples/workers [-lease 4s]
//
// The web process has the broker's directory, and the workers reach it through package remote. The program kills a worker. Then it
// deploys the web process five times, with kill -9 and gracefully, under jobs that take longer than a deploy. It accounts for every
// confirmed job, and exits with status 1 if one is not done, or if a deploy has cancelled or repeated one or has taken over half a lease.
//
// Copy job.go, web.go and worker.go. The other files only run the demonstration.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "workers:", err)
		os.Exit(1)
	}
}

// run is the supervisor, or one of the processes that the supervisor starts. Credentials are in the environment, which ps does not show.
func run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("workers", flag.ExitOnError)
	lease := flags.Duration("lease", 4*time.Second, "the lease of the workers; a deploy may take half of it")
	_ = flags.Parse(args) // an error ends the program
	args = flags.Args()
	switch {
	case len(args) == 0:
		return supervise(ctx, *lease)
	case len(args) == 4 && args[0] == "web":
		config := webConfig{dir: args[1], http: args[2], broker: args[3], secret: os.Getenv("BOURSE_SECRET"), lease: *lease}
		return web(whileSupervised(ctx), config)
	case len(args) == 2 && args[0] == "worker":
		return worker(whileSupervised(ctx), args[1], os.Getenv("BOURSE_TOKEN"))
	}
	return fmt.Errorf("unexpected arguments %q", args)
}

// whileSupervised returns a context that ends when the supervisor does, even if that is killed: the supervisor holds the other end of
// standard input.
func whileSupervised(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	go func() { // ends with the process at the latest
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	return ctx
}
