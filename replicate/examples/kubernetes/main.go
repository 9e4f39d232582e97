// Kubernetes is an application that embeds a node, for the Helm chart in deploy/helm/bourse. Build a static binary, put it into an image,
// and name that image in the chart's value app.image. docs/cluster/kubernetes.md has the steps.
package main

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
)

var welcome = bourse.Kind[string]{Name: "welcome", Queue: "mail"}

func sendWelcome(ctx context.Context, to string, _ *bourse.Delivery) error {
	slog.InfoContext(ctx, "welcome", "to", to)
	return nil
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg, err := replicate.ConfigFromEnv()
	if err != nil {
		return err
	}
	node, err := replicate.Start(cfg)
	if err != nil {
		return err
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node})
	if err != nil {
		return err
	}
	err = serveChart(b, cfg) // before the first call that waits for a quorum, so that the probes answer meanwhile
	if err == nil {
		err = work(ctx, b)
	}
	if ctx.Err() != nil || errors.Is(err, bourse.ErrClosed) { // after a signal, or after the node has left its cluster
		err = nil
	}
	return errors.Join(err, b.Shutdown(context.Background()))
}

// work is the application itself.
func work(ctx context.Context, b *bourse.Broker) error {
	if err := b.Declare(ctx, bourse.JobQueue("mail")); err != nil {
		return err
	}
	web := http.NewServeMux()
	web.HandleFunc("POST /signup", func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, 4096)
		if _, err := welcome.Enqueue(r.Context(), b, r.FormValue("email")); err != nil {
			slog.Error("sign-up failed", "err", err) // the error can name the nodes, so it is not for the caller
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		}
	})
	go serveHTTP(":9000", web) // ends with the process
	return b.Work(ctx, "mail", bourse.Mux(welcome.Handle(sendWelcome)), bourse.WorkOptions{Concurrency: 8})
}
