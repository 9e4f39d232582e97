// Service is a web service with background jobs, in a single file that you can copy. A sign-up enqueues an email in a durable queue, and
// workers send it.
//
//	go run ./examples/service
//
// Open the address that it prints. The demo leaves some dead letters, which you can replay in the web UI.
//
//	POST /signup   takes the form field "email"
//	/admin/        the broker's web UI and HTTP API
//	/metrics       Prometheus metrics
//	/healthz       liveness: 200 while the process is serving
//	/readyz        readiness: 200 while it can accept sign-ups
//
// /admin/ asks for the password in ADMIN_PASSWORD, with any user name. Without that variable, the service prints a random password in its
// address. It has no TLS, so it listens only on loopback, unless you pass -insecure-http behind a TLS proxy. Ctrl-C or SIGTERM starts a
// graceful shutdown, and a second signal exits at once.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/mail"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

type config struct {
	address, dir, password string
	demo, insecure         bool
	send                   func(context.Context, letter) error
}

func main() {
	c := config{password: os.Getenv("ADMIN_PASSWORD"), send: pretendToSend()}
	flag.StringVar(&c.address, "listen", "127.0.0.1:8080", "the address to listen on; port 0 picks a free port")
	flag.StringVar(&c.dir, "dir", "service-data", "the broker's data directory")
	flag.BoolVar(&c.demo, "demo", true, "generate demo sign-ups, some of which fail")
	flag.BoolVar(&c.insecure, "insecure-http", false, "allow an address other than loopback, as behind a TLS proxy")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // the second signal is not caught
	if err := run(ctx, c, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "service:", err)
		os.Exit(1)
	}
}

// run serves until ctx ends, or until the server or the workers fail.
func run(ctx context.Context, c config, out io.Writer) error {
	if host, _, err := net.SplitHostPort(c.address); err == nil && !isLoopback(host) && (c.password == "" || !c.insecure) {
		return fmt.Errorf("-listen %s is not a loopback address: set ADMIN_PASSWORD, and pass -insecure-http behind a TLS proxy", c.address)
	}
	listener, err := net.Listen("tcp", c.address)
	if err != nil {
		return fmt.Errorf("%w: choose another address with -listen", err)
	}
	defer listener.Close()

	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: c.dir})
	if err != nil {
		return err
	}
	defer b.Close()
	digest := bourse.Message{RoutingKey: "mail", Body: []byte(`{"to":"team@example.com","subject":"Yesterday's sign-ups"}`)}
	_, err = b.Reconcile(ctx, bourse.ReconcileOptions{Prune: true, PrunePrefix: "mail"},
		bourse.JobQueue("mail"),
		bourse.Schedule{Name: "mail.digest", Cron: "0 7 * * *", Message: digest})
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	handler := bourse.Handle(bourse.JSON[letter](), func(ctx context.Context, l letter, _ *bourse.Delivery) error {
		return c.send(ctx, l) // nil acks, an error retries, bourse.Reject makes a dead letter
	})
	worker, err := b.StartWork(ctx, "mail", handler, bourse.WorkOptions{Concurrency: 8})
	if err != nil {
		return err
	}

	login := ""
	if c.password == "" {
		c.password = rand.Text()
		login = "admin:" + c.password + "@"
	}
	server := newServer(routes(b, c.password))
	served := make(chan error, 1)
	// server.Shutdown ends the server, and ctx ends the demo. run waits for both.
	var background sync.WaitGroup
	background.Go(func() { served <- server.Serve(listener) })
	if c.demo {
		background.Go(func() { demo(ctx, b) })
	}
	fmt.Fprintf(out, "Open http://%s%s/admin/\n", login, listener.Addr())

	select {
	case <-ctx.Done():
	case <-worker.Done(): // for example after a failure of the disk; a restart recovers
	case err = <-served:
	}

	// The workers take no more jobs, and running jobs have ten seconds to finish. The broker closes last, since requests still publish.
	stop()
	ending, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	err = errors.Join(err, server.Shutdown(ending), worker.Wait(ending), b.Shutdown(ending))
	background.Wait()
	return err
}

// newServer bounds how long a slow or silent client holds a connection and its buffers. There is no WriteTimeout, because a paced replay
// responds only when it is done.
func newServer(h http.Handler) *http.Server {
	return &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, ReadTimeout: time.Minute, IdleTimeout: 2 * time.Minute}
}

func routes(b *bourse.Broker, password string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", http.RedirectHandler("/admin/", http.StatusFound))
	mux.Handle("/admin/", admin.Handler(b, admin.Options{Password: password}))
	mux.Handle("GET /metrics", admin.Metrics(b)) // names and counts, without a login

	mux.HandleFunc("POST /signup", func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, 4096)
		address, err := mail.ParseAddress(r.FormValue("email"))
		if err != nil {
			http.Error(w, "email: "+err.Error(), http.StatusBadRequest)
			return
		}
		id, err := welcome(r.Context(), b, address.Address)
		if err != nil {
			slog.Error("sign-up failed", "error", err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusAccepted) // the job is on disk
		fmt.Fprintln(w, id)
	})

	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		switch s, err := b.StatsContext(r.Context()); {
		case err != nil:
			http.Error(w, "the broker does not answer", http.StatusServiceUnavailable)
		case s.Storage.DiskFull || s.Storage.DiskLow:
			http.Error(w, "the disk is full", http.StatusServiceUnavailable)
		case s.Memory.Full:
			http.Error(w, "the memory limit is reached", http.StatusServiceUnavailable)
		default:
			fmt.Fprintln(w, "ready")
		}
	})
	return http.NewCrossOriginProtection().Handler(mux)
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// letter is the job.
type letter struct {
	To      string `json:"to"`
	Subject string `json:"subject"`
}

func welcome(ctx context.Context, b *bourse.Broker, to string) (id string, err error) {
	body, err := json.Marshal(letter{To: to, Subject: "Welcome"})
	if err != nil {
		return "", err
	}
	return b.Enqueue(ctx, "mail", bourse.Message{Body: body, Headers: map[string]any{"template": "welcome"}})
}

// The rest is the demo. In a copy, replace pretendToSend and remove demo.

// pretendToSend stands in for a mail server. It refuses the first mail to each address at full.example.
func pretendToSend() func(context.Context, letter) error {
	var refused sync.Map
	return func(_ context.Context, l letter) error {
		if strings.HasSuffix(l.To, "@full.example") {
			if _, before := refused.LoadOrStore(l.To, true); !before {
				return bourse.Reject(errors.New("552 the mailbox is full"))
			}
			slog.Info("sent at the second try", "to", l.To)
		}
		return nil
	}
}

// demo signs up three addresses whose mails are dead-lettered, and then a few good ones each second.
func demo(ctx context.Context, b *bourse.Broker) {
	ticker := time.NewTicker(300 * time.Millisecond)
	defer ticker.Stop()
	for n := 1; ctx.Err() == nil; n++ {
		to := fmt.Sprintf("user%d@full.example", n)
		if n > 3 {
			to = fmt.Sprintf("user%d@example.com", n)
			<-ticker.C
		}
		if _, err := welcome(ctx, b, to); err != nil && ctx.Err() == nil {
			slog.Error("sign-up failed", "error", err)
		}
	}
}
