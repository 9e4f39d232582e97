// Routertest serves the web UI inside a small application, behind one of several routers and its middleware. TestRouters in
// admin/browsertest runs it. It is a module of its own, so that no other check has to compile the routers.
//
// Without -app it prints the names of the applications. Otherwise it prints its URL, and serves until its standard input ends.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"

	"github.com/boursemq/bourse"
)

func main() {
	name := flag.String("app", "", "the `name` of the application")
	prefix := flag.String("prefix", "/admin", "the `path` of the web UI, without a trailing slash")
	covered := flag.Bool("covered", false, "put the CSRF middleware in front of the web UI too")
	plain := flag.Bool("plain", false, "remove the header Sec-Fetch-Site, which browsers send without TLS only to loopback")
	flag.Parse()
	if apps[*name] == nil {
		for _, known := range slices.Sorted(maps.Keys(apps)) {
			fmt.Println(known)
		}
		return
	}
	b, err := bourse.NewBroker(context.Background(), bourse.Options{InMemory: true})
	check(err)
	fill(context.Background(), b)
	app := apps[*name](site{b: b, prefix: *prefix, covered: *covered})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if *plain {
			r.Header.Del("Sec-Fetch-Site")
		}
		app.ServeHTTP(w, r)
	}))
	fmt.Println(server.URL)
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
}

// fill leaves one dead letter and two waiting jobs in the queue "mail".
func fill(ctx context.Context, b *bourse.Broker) {
	type mail struct{ To, Subject string }
	check(b.Declare(ctx, bourse.JobQueue("mail")))
	for _, name := range []string{"invoice", "welcome", "reminder"} {
		kind := bourse.Kind[mail]{Name: name, Queue: "mail"}
		_, err := kind.Enqueue(ctx, b, mail{To: "ann@example.com", Subject: "Q&A <b>today</b>"})
		check(err)
	}
	d, err := b.Get(ctx, "mail")
	check(err)
	check(d.Reject("smtp: 550 mailbox unavailable"))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
