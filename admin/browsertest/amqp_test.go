package browsertest

// Goal: an operator sees the AMQP connections, with what clients report as plain text, and can close one. Method: a real server, and
// sockets that only log in.

import (
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// listenAMQP serves the broker, and returns a function that connects a client with these properties.
func (s *site) listenAMQP() (*amqp.Server, func(name, product string)) {
	server, err := amqp.NewServer(s.b, amqp.Options{Login: amqp.Users(map[string]string{"ann": "password"})})
	s.check(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	go server.Serve(l) // ends with Shutdown
	s.t.Cleanup(func() { server.Shutdown(s.t.Context()) })

	long := func(s string) string { return string(binary.BigEndian.AppendUint32(nil, uint32(len(s)))) + s }
	frame := func(method string) string { return "\x01\x00\x00" + long(method) + "\xce" }
	return server, func(name, product string) {
		before := len(server.Connections())
		socket, err := net.Dial("tcp", l.Addr().String())
		s.check(err)
		s.t.Cleanup(func() { socket.Close() })
		properties := long("\x0fconnection_nameS" + long(name) + "\x07productS" + long(product))
		startOk := "\x00\x0a\x00\x0b" + properties + "\x05PLAIN" + long("\x00ann\x00password") + "\x05en_US"
		tuneOk, open := "\x00\x0a\x00\x1f\x00\x01\x00\x00\x10\x00\x00\x00", "\x00\x0a\x00\x28\x01/\x00\x00"
		_, err = io.WriteString(socket, "AMQP\x00\x00\x09\x01"+frame(startOk)+frame(tuneOk)+frame(open))
		s.check(err)
		testenv.Until(s.t, func() bool { return len(server.Connections()) > before })
	}
}

func TestAMQPConnections(t *testing.T) {
	const name = "<img src=x>mailer"
	s := newSite(t, bourse.Options{})
	server, connect := s.listenAMQP()
	s.serve(admin.Options{AMQP: server})
	p := s.open("#/")
	p.click("#sections", "AMQP")
	p.see("main", "No AMQP client is connected")

	connect(name, "<b>pika\u202e")
	connect("", strings.Repeat("x", 3000))
	_, dial := s.listen()
	dial("web") // for the longest row of tabs
	p.rows("main", 2)
	p.see("main tbody", name, "<b>pika‹U+202E›", "127.0.0.1:", "ann", "vhost /", strings.Repeat("x", 100)+"…")
	p.want(`!test.$("main img, main b")`)
	p.see("#sections", "Clients")
	p.picture("amqp-desk")
	p.want(`test.all("html, .list").every((e) => e.scrollWidth <= e.clientWidth)`)
	p.phone()
	p.picture("amqp-phone")
	p.want(`test.all("html, .list, #sections").every((e) => e.scrollWidth <= e.clientWidth)`)

	p.visit("#/amqp?search=mailer")
	p.rows("main", 1)
	p.click("main", "Disconnect")
	p.see("dialog", "Disconnect "+name+"?", "0 unacked messages")
	equal(t, "connections before the confirmation", len(server.Connections()), 2)
	p.click("dialog", "Close connection")
	p.see("#notifications", "Disconnected "+name)
	p.see("main", "No connection matches")
	equal(t, "connections", len(server.Connections()), 1)
}

func TestAMQPConnectionsReadOnly(t *testing.T) {
	s := newSite(t, bourse.Options{})
	server, connect := s.listenAMQP()
	connect("mailer", "pika")
	s.serve(admin.Options{AMQP: server, ReadOnly: true})
	p := s.open("#/amqp")
	p.rows("main", 1)
	p.want(`!test.$("main tbody button")`)
}

func TestNoAMQPListener(t *testing.T) {
	p := newSite(t, bourse.Options{}).open("#/amqp")
	p.see("main", "There is no AMQP listener")
	p.click("#sections", "Overview")
	p.see("h1", "Overview")
	p.want(`!test.$("#sections").textContent.includes("AMQP")`)
}
