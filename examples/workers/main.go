// Workers runs a web process and two worker processes that share one broker, and shows that killing them loses no job.
//
//	go run ./examples/workers
//
// The web process has the broker's directory, and the workers reach it through package remote. The program kills a worker and then the
// web process, restarts the web process, and accounts for every confirmed job. It exits with status 1 if one is not done.
//
// Copy job.go, web.go and worker.go. The other files only run the demonstration.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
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
	switch {
	case len(args) == 0:
		return supervise(ctx)
	case len(args) == 4 && args[0] == "web":
		return web(whileSupervised(ctx), webConfig{dir: args[1], http: args[2], broker: args[3], secret: os.Getenv("BOURSE_SECRET")})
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
