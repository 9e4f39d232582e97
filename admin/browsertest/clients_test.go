package browsertest

// Goal: an operator sees the clients and their consumers as plain text, and can disconnect one; and the web UI of a client says when its
// server is unreachable. Method: real clients over loopback.

import (
	"context"
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

const secret = "a secret for tests, and long enough for one"

// listen serves the broker, and returns a function that connects a client.
func (s *site) listen() (*remote.Server, func(name string) *bourse.Broker) {
	server, err := remote.NewServer(s.b, remote.ServerOptions{Secret: secret, Lease: testenv.Limit})
	s.check(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	go server.Serve(l) // ends when the broker closes
	return server, func(name string) *bourse.Broker {
		token, err := remote.NewToken(secret, name)
		s.check(err)
		b, err := remote.Dial(s.ctx, l.Addr().String(), remote.Options{Token: token, Clock: s.clock})
		s.check(err)
		s.t.Cleanup(func() { b.Close() })
		return b
	}
}

func TestClients(t *testing.T) {
	const name = "<img src=x>mailer"
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	p := s.open("#/")
	p.want(`!test.$("#sections").textContent.includes("Clients")`)

	_, dial := s.listen()
	s.put("mail", jobs("mail", 3)...)
	_, err := dial(name).Subscribe(s.ctx, "mail", bourse.SubscribeOptions{Prefetch: 2, Exclusive: true}) // so that it does not come back
	s.check(err)
	_, err = dial("web").Enqueue(s.ctx, "mail", bourse.Message{})
	s.check(err)
	p.visit(queueAddress("mail") + "&tab=consumers")
	p.see("main tbody", name, fmt.Sprint("PID ", os.Getpid()))
	p.picture("consumers")
	p.click("main", name)
	p.see("h1", "Clients")
	p.rows("main", 1)
	p.click("#sections", "Clients")
	p.rows("main", 2)
	p.see("main tbody", name, "connected", "127.0.0.1:", "browsertest", "2 unacked, prefetch 2", "web")
	p.want(`!test.$("main img")`)
	p.picture("clients-desk")
	p.phone()
	p.picture("clients-phone")
	p.want(`test.all("html, .list, #sections").every((e) => e.scrollWidth <= e.clientWidth)`)

	p.visit("#/clients?search=mailer")
	p.click("main", "Disconnect")
	p.see("dialog", "Disconnect "+name+"?", "2 unacked messages")
	equal(t, "unacked before the confirmation", s.stats("mail").Unacked, 2)
	p.click("dialog", "Disconnect client")
	p.see("#notifications", "Disconnected "+name)
	testenv.Until(t, func() bool { return s.stats("mail").Ready == 4 })
}

func TestUnreachableServer(t *testing.T) {
	s := newSite(t, bourse.Options{})
	s.declare(bourse.Queue{Name: "mail"})
	server, dial := s.listen()
	s.b = dial("web")
	s.serve(admin.Options{ReadOnly: true})
	p := s.open("#/clients")
	p.rows("main", 1)
	p.want(`!test.$("main tbody button")`)

	s.check(server.Shutdown(context.Background()))
	testenv.Until(t, func() bool { return !s.b.Health().Ready })
	p.visit("#/")
	p.see("#connection", "the broker is unreachable: not connected to a server")
	p.see("#live", "Offline")
	equal(t, "the overview", p.text("main"), "Overview")
}
