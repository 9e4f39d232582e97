// Probes is an example of a node that serves health probes, metrics and the web UI. Start one process for each member:
//
//	cd replicate && go run ./examples/probes -id 1 -dir data1 -http 127.0.0.1:8081 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//	bourse cluster -probe ready -at http://127.0.0.1:8081
//
// The web UI at /admin/ asks for the password in ADMIN_PASSWORD, with any user name.
package main

import (
	"context"
	"errors"
	"flag"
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
	id, dir := flag.Uint64("id", 1, "which of the members this is, from 1"), flag.String("dir", "data", "the data directory")
	address := flag.String("http", "127.0.0.1:8081", "where to serve HTTP")
	flag.Parse()
	members := map[uint64]string{}
	for i, member := range flag.Args() {
		members[uint64(i+1)] = member
	}
	if err := run(*address, replicate.Config{
		NodeID: *id, RaftAddress: members[*id], Members: members, Dir: *dir, InsecureLoopback: true,
	}); err != nil {
		log.Fatal(err)
	}
}

func run(address string, cfg replicate.Config) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	cfg.OnFailure = fail // this program has no Work that would return the failure of its node; Shutdown returns it
	node, err := replicate.Start(cfg)
	if err != nil {
		return err
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node})
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/health/", admin.Health(b)) // without a login: a kubelet has none
	mux.Handle("GET /metrics", admin.Metrics(b))
	mux.Handle("/admin/", admin.Handler(b, admin.Options{Password: os.Getenv("ADMIN_PASSWORD")}))
	server, failed := &http.Server{Addr: address, Handler: mux, ReadTimeout: time.Minute}, make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }() // until server.Close, so the probes also answer during Shutdown
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	return errors.Join(err, b.Shutdown(context.Background()), server.Close())
}
