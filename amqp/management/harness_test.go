package management

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

var ctx = context.Background()

// testUsers have the password "pw".
var testUsers = map[string]User{
	"admin": {Tags: []string{"administrator"}, VHosts: []string{"shop"}},
	"mon":   {Tags: []string{"monitoring"}, VHosts: []string{"shop"}},
	"pol":   {Tags: []string{"policymaker"}, VHosts: []string{"shop"}},
	"mgmt":  {Tags: []string{"management"}, VHosts: []string{"shop"}},
	"ro":    {Tags: []string{"management"}, VHosts: []string{"shop"}},
	"none":  {VHosts: []string{"shop"}},
	"guest": {Tags: []string{"administrator"}, VHosts: []string{"/", "shop", "other"}},
}

func testLogin(_ context.Context, user, password string) (User, error) {
	if u, known := testUsers[user]; known && password == "pw" {
		return u, nil
	}
	return User{}, errors.New("wrong")
}

// site is a server with its API. It uses no socket, so it runs in a synctest bubble.
type site struct {
	t       testing.TB
	server  *amqp.Server
	handler *Handler
	pipes   pipeListener
}

func newSite(t testing.TB, root *bourse.Broker, others map[string]*bourse.Broker) *site {
	passwords := map[string]string{}
	for name := range testUsers {
		passwords[name] = "pw"
	}
	server, err := amqp.NewServer(root, amqp.Options{Login: amqp.Users(passwords), VHosts: others})
	require.NoError(t, err)
	s := &site{t: t, server: server, pipes: make(pipeListener)}
	go server.Serve(s.pipes) // ends with Shutdown
	s.handler, err = NewHandler(server, Options{Login: testLogin})
	require.NoError(t, err)
	t.Cleanup(func() {
		s.handler.Close()
		server.Shutdown(t.Context())
	})
	return s
}

// newRequest takes USER or USER:PASSWORD as the login.
func newRequest(login, method, path, body string) *http.Request {
	r := httptest.NewRequest(method, "/api/"+path, strings.NewReader(body))
	if user, password, given := strings.Cut(login, ":"); given {
		r.SetBasicAuth(user, password)
	} else if user != "" {
		r.SetBasicAuth(user, "pw")
	}
	return r
}

func (s *site) ask(login, method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.handler.ServeHTTP(w, newRequest(login, method, path, body))
	return w
}

// get decodes an answer that must succeed.
func get[T any](s *site, path string) (answer T) {
	s.t.Helper()
	w := s.ask("guest", "GET", path, "")
	require.Equal(s.t, http.StatusOK, w.Code, w.Body.String())
	require.NoError(s.t, json.Unmarshal(w.Body.Bytes(), &answer))
	return answer
}

func (s *site) refuses(method, path string, status int, reason string) {
	s.t.Helper()
	w := s.ask("guest", method, path, "")
	require.Equal(s.t, status, w.Code, "%.100s: %.200s", path, w.Body)
	require.Contains(s.t, w.Body.String(), reason)
}

func loopback(port int) net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port} }

type pipeListener chan net.Conn

func (pipeListener) Addr() net.Addr { return loopback(5672) }

func (l pipeListener) Accept() (net.Conn, error) {
	if conn := <-l; conn != nil {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// Close is called by Shutdown, and then by Serve.
func (l pipeListener) Close() error {
	select {
	case l <- nil:
	default:
	}
	return nil
}

type addressedPipe struct {
	net.Conn
	port int
}

func (addressedPipe) LocalAddr() net.Addr    { return loopback(5672) }
func (p addressedPipe) RemoteAddr() net.Addr { return loopback(p.port) }

// client is an AMQP connection with the channel 1. It discards what the server sends, so a test has to wait for the effects of its methods.
type client struct {
	t      testing.TB
	socket net.Conn
}

func (s *site) connect(user, vhost string, port int) client {
	near, far := net.Pipe()
	s.pipes <- addressedPipe{Conn: far, port: port}
	go io.Copy(io.Discard, near) // ends with the server
	c := client{t: s.t, socket: near}
	hello := []byte(frame.Protocol)
	product := frame.Table{}.With("product", frame.Text("Pika Python Client Library"))
	for _, m := range []frame.Method{
		{ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte("\x00" + user + "\x00pw"), Table: product},
		{ID: frame.ConnectionTuneOk},
		{ID: frame.ConnectionOpen, VHost: vhost},
	} {
		hello = m.Append(hello, 0)
	}
	c.write(hello)
	c.send(frame.Method{ID: frame.ChannelOpen})
	return c
}

func (c client) write(b []byte) {
	_, err := c.socket.Write(b)
	require.NoError(c.t, err)
}

func (c client) send(methods ...frame.Method) {
	for _, m := range methods {
		c.write(m.Append(nil, 1))
	}
}
