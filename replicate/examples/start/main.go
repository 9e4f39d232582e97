package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/replicate"
)

func main() {
	ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	cfg, err := replicate.ConfigFromEnv()
	check(err)
	node, err := replicate.Start(cfg)
	check(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node})
	check(err)
	http.Handle("/health/", admin.Health(b))
	http.HandleFunc("POST /mail/{to}", func(w http.ResponseWriter, r *http.Request) {
		if _, err := b.Enqueue(r.Context(), "mail", bourse.Message{Body: []byte(r.PathValue("to"))}); err != nil {
			http.Error(w, "try again", http.StatusServiceUnavailable)
		}
	})
	server := &http.Server{Addr: os.Getenv("ADDR"), ReadTimeout: time.Minute}
	go func() { log.Fatal(server.ListenAndServe()) }() // first, since Reconcile waits for a quorum
	_, err = b.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.JobQueue("mail"))
	if err == nil {
		err = b.Work(ctx, "mail", send, bourse.WorkOptions{Concurrency: 8}) // until a signal comes, or the node fails
	}
	check(errors.Join(err, b.Shutdown(context.Background())))
}

func send(_ context.Context, d *bourse.Delivery) error {
	log.Printf("mail to %q", d.Body)
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
