// Shop accepts orders over HTTP, and does the work in the background. Location links to the status, by an ID that nobody can guess.
//
//	curl -i localhost:8080/orders -d '{"Email": "ada@example.com", "Card": "4242", "Priority": 1}'
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
)

type Order struct {
	Email, Card string
	Priority    uint8
}

var (
	charge  = bourse.Kind[Order]{Name: "charge", Queue: "orders"}
	paid    = bourse.Kind[Order]{Name: "paid", Defaults: bourse.Message{Exchange: "events"}}
	review  = bourse.Kind[Order]{Name: "review", Queue: "mail", Defaults: bourse.Message{Delay: 72 * time.Hour}}
	jobs    = bourse.Mux(charge.Handle(pay), paid.Handle(notify), review.Handle(notify), bourse.KindHandler{Handler: report})
	weights = map[string]int{"orders": 4, "mail": 2, "stock": 2, "reports": 1}
)

var settings = []bourse.Declaration{
	bourse.Queue{Name: "orders", Priorities: 2, MaxRetries: 3, Retry: bourse.Backoff{Min: time.Second, Max: time.Minute},
		DeadLetter: bourse.DeadLetter{RoutingKey: "failed"}, Status: bourse.StatusMemory{Window: 7 * 24 * time.Hour}},
	bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff},
	bourse.Queue{Name: "stock", Retry: bourse.DefaultBackoff},
	bourse.Queue{Name: "reports", Retry: bourse.DefaultBackoff},
	bourse.Queue{Name: "failed"},
	bourse.Exchange{Name: "events", Kind: bourse.Fanout},
	bourse.Binding{Exchange: "events", Queue: "mail"},
	bourse.Binding{Exchange: "events", Queue: "stock"},
	bourse.Schedule{Name: "weekly", Cron: "0 6 * * MON", Message: bourse.Message{RoutingKey: "reports"}},
}

func pay(ctx context.Context, o Order, d *bourse.Delivery) error {
	if o.Card == "" {
		return errors.New("card declined") // three retries, and then it is in "failed"
	}
	event, eventErr := paid.Message(o)
	later, laterErr := review.Message(o)
	if err := errors.Join(eventErr, laterErr); err != nil {
		return err
	}
	return d.AckAndPublish(ctx, event, later) // one commit
}

func notify(ctx context.Context, o Order, d *bourse.Delivery) error {
	slog.InfoContext(ctx, "notify", "system", d.Queue, "of", d.Kind(), "customer", o.Email)
	return nil
}

func report(ctx context.Context, d *bourse.Delivery) error {
	slog.InfoContext(ctx, "report", "until", d.Timestamp)
	return nil
}

func api(b *bourse.Broker) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		var o Order
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(&o); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if id, err := charge.With(bourse.Message{Priority: o.Priority}).Enqueue(r.Context(), b, o); err != nil {
			slog.Error("an order failed", "err", err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		} else {
			w.Header().Set("Location", "/orders/"+id)
			w.WriteHeader(http.StatusAccepted)
		}
	})
	mux.HandleFunc("GET /orders/{id}", func(w http.ResponseWriter, r *http.Request) {
		if status, err := b.Status(r.Context(), "orders", r.PathValue("id")); errors.Is(err, bourse.ErrNotFound) {
			http.NotFound(w, r)
		} else if err != nil {
			slog.Error("a status query failed", "err", err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		} else {
			_ = json.NewEncoder(w).Encode(status)
		}
	})
	return mux
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "localhost:8080"))
	check(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "shop-data"})
	check(err)
	_, err = b.Reconcile(ctx, bourse.ReconcileOptions{Prune: true}, settings...)
	check(err)
	server := &http.Server{Handler: api(b), ReadTimeout: 10 * time.Second}
	go func() { slog.Info("no more requests", "why", server.Serve(listener)); stop() }()
	slog.Info("listening", "on", listener.Addr())
	err = b.WorkQueues(ctx, weights, jobs, bourse.WorkOptions{Concurrency: 8}) // after a signal the running jobs finish
	check(errors.Join(err, server.Shutdown(context.Background()), b.Close()))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
