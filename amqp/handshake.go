package amqp

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/server/accept"
)

var capabilities = strings.Fields(`publisher_confirms exchange_exchange_bindings basic.nack consumer_cancel_notify connection.blocked
	consumer_priorities authentication_failure_close per_consumer_qos direct_reply_to`)

// client holds the client properties from connection.start-ok.
type client struct {
	name, product string
	cancelNotify  bool // it understands basic.cancel
	blockedNotify bool // it understands connection.blocked
	loginNotify   bool // it expects connection.close after a refused login
}

// handshake runs from the first byte to connection.open-ok.
func (c *connection) handshake() error {
	stopTimeout := c.timers.after(handshakeTimeout, c.abort)
	defer func() { stopTimeout() }()
	advance := func() {
		c.slot.Advance()
		stopTimeout()
		stopTimeout = c.timers.after(handshakeTimeout, c.abort)
	}
	login := Credentials{Peer: c.socket.RemoteAddr(), VHost: "/"}
	if err := c.greet(&login); err != nil {
		return err
	}
	advance()
	if err := c.start(&login); err != nil {
		return err
	}
	advance()
	// Clients expect a bad password to be refused now, but name their virtual host only at the end. With one virtual host there is no need
	// to wait for that.
	authorizer, authenticate := c.server.authorizer.Load(), c.server.opts.Authenticate
	early := authenticate == nil && len(c.server.allVHosts()) == 1
	if early {
		if err := c.login(login); err != nil {
			return err
		}
	} else if authenticate != nil {
		login.VHost = ""
		if err := c.askLogin(login, func() error { return authenticate(c.ctx, login) }); err != nil {
			return err
		}
	}
	tuned, err := c.tune()
	if err != nil {
		return err
	}
	if err := c.expect(frame.ConnectionOpen); err != nil {
		return err
	}
	advance()
	login.VHost = c.method.VHost
	if !early {
		if err := c.login(login); err != nil {
			return err
		}
	}
	c.vhost = c.server.vhostNamed(login.VHost)
	if c.vhost == nil {
		return refuse(notAllowed, "vhost %s not found", login.VHost)
	}
	if c.vhost.starting.Load() {
		return refuse(connectionForced, "vhost '%s' is not ready: its definitions are not applied yet", login.VHost)
	}
	if err := c.vhost.unavailable(); err != nil { // refuse, so that a client with several addresses tries the next
		return exceptionOf(err)
	}
	c.broker = c.vhost.broker
	c.secure = login.TLS != nil
	c.mu.Lock()
	c.channelMax = tuned.ChannelMax
	c.frameMax = int(tuned.FrameMax)
	c.heartbeat = time.Duration(tuned.Heartbeat) * time.Second
	c.mu.Unlock()
	if err := c.server.open(c); err != nil {
		return err
	}
	if c.server.authorizer.Load() != authorizer { // Reauthorize may have missed this connection
		if refusal := c.reauthorize(); refusal != nil {
			return refusal
		}
	}
	c.send(0, &frame.Method{ID: frame.ConnectionOpenOk})
	c.sendHeartbeat()
	return nil
}

// greet runs the TLS handshake or checks that plaintext is allowed, and reads the protocol header.
func (c *connection) greet(login *Credentials) error {
	if secured, ok := c.socket.(*tls.Conn); ok {
		if err := secured.HandshakeContext(c.ctx); err != nil {
			if !accept.HungUp(err) && c.ctx.Err() == nil {
				c.logRefusal("a TLS handshake for AMQP failed", "err", err)
			}
			return errDisconnect
		}
		if trustsSystemRoots(secured) {
			c.server.warnOnce("AMQP clients with a certificate are refused, since the listener would accept one from any public CA",
				"set ClientCAs in its tls.Config", resource{kind: "listener", name: c.socket.LocalAddr().String()})
			return errDisconnect
		}
		state := secured.ConnectionState()
		login.TLS = &state
	} else if !c.server.opts.AllowPlaintext && !isLocal(login.Peer) {
		c.logRefusal("refused an AMQP connection without TLS", "cure", "TLS, or Options.AllowPlaintext")
		return errDisconnect
	}
	var header [len(frame.Protocol)]byte
	if _, err := io.ReadFull(c.in, header[:]); err != nil {
		return errDisconnect
	}
	if string(header[:]) != frame.Protocol && string(header[:]) != frame.OldProtocol {
		c.mu.Lock()
		c.out.appendRawLocked(frame.Protocol)
		c.mu.Unlock()
		return errUnreadable
	}
	return nil
}

func isLocal(peer net.Addr) bool {
	switch peer := peer.(type) {
	case *net.TCPAddr:
		return peer.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

// expect reads the next method of the handshake into c.method.
func (c *connection) expect(id frame.ID) error {
	for {
		head, payload, err := c.readFrame()
		switch {
		case err != nil:
			return err
		case head.Type == frame.TypeHeartbeat:
			continue
		case head.Type != frame.TypeMethod || head.Channel != 0:
			return refuse(unexpectedFrame, "expected method %v on channel 0", id)
		}
		switch err := c.method.Decode(payload); {
		case err != nil:
			return err
		case c.method.ID == frame.ConnectionClose:
			return errClientClosed
		case c.method.ID != id:
			return refuse(commandInvalid, "expected method %v, got %v", id, c.method.ID)
		}
		return nil
	}
}

// start exchanges connection.start and start-ok, and fills in the credentials.
func (c *connection) start(login *Credentials) error {
	var offered frame.Table
	for _, name := range capabilities {
		offered = offered.With(name, frame.Bool(true))
	}
	about := frame.Table{}.With("capabilities", frame.Nested(offered)).With("platform", frame.Text("Go")).
		With("product", frame.Text(c.server.opts.Product)).With("version", frame.Text(c.server.opts.Version))
	mechanisms, certified := "PLAIN AMQPLAIN", login.TLS != nil && len(login.TLS.VerifiedChains) > 0
	if certified {
		mechanisms += " EXTERNAL"
	}
	c.send(0, &frame.Method{ID: frame.ConnectionStart, Minor: 9, Table: about, Mechanism: mechanisms, Locale: "en_US"})
	if err := c.expect(frame.ConnectionStartOk); err != nil {
		return err
	}
	m := &c.method
	field := func(t frame.Table, name string) frame.Value {
		v, _ := t.Get(name)
		return v
	}
	can := field(m.Table, "capabilities").Table()
	c.client = client{
		name: field(m.Table, "connection_name").Text(), product: field(m.Table, "product").Text(),
		cancelNotify: field(can, "consumer_cancel_notify").True(), blockedNotify: field(can, "connection.blocked").True(),
		loginNotify: field(can, "authentication_failure_close").True(),
	}
	login.Mechanism = m.Mechanism
	switch {
	case m.Mechanism == "PLAIN":
		if parts := bytes.SplitN(m.Secret, []byte{0}, 3); len(parts) == 3 {
			login.User = string(parts[1])
			login.Password = string(parts[2])
		}
	case m.Mechanism == "AMQPLAIN":
		login.User = field(m.Secret, "LOGIN").Text()
		login.Password = field(m.Secret, "PASSWORD").Text()
	case m.Mechanism == "EXTERNAL" && certified:
		cert := login.TLS.VerifiedChains[0][0]
		name, err := credential.ClientName(cert)
		if err != nil && c.server.acceptsSubjects.Load() {
			name = cert.Subject.String()
		} else if err != nil {
			return c.refuseLogin(m.Mechanism, err)
		}
		login.User = name
		return nil
	}
	if login.Password == "" {
		return c.refuseLogin(m.Mechanism, errors.New("no password, or a mechanism that was not offered"))
	}
	return nil
}

func (c *connection) refuseLogin(mechanism string, cause error) error {
	if !c.client.loginNotify {
		c.logRefusal("refused an AMQP login", "user", c.user, "err", cause)
		return errDisconnect
	}
	return &exception{code: accessRefused, reason: "Login was refused using authentication mechanism " + mechanism, cause: cause}
}

// login calls Options.Login, and keeps the permissions.
func (c *connection) login(login Credentials) error {
	return c.askLogin(login, func() error {
		access, err := c.server.opts.Login(c.ctx, login)
		if err == nil {
			c.user = cmp.Or(access.User, login.User)
			c.access.Store(&access)
		} else if c.server.opts.Authenticate != nil {
			reason := fmt.Sprintf("access to vhost '%s' refused for user '%s'", login.VHost, login.User)
			return &exception{code: notAllowed, reason: reason, cause: err}
		}
		return err
	})
}

// askLogin runs the program's code for a login, within the limits on concurrent calls and on wrong passwords. Unless its error is an
// exception, the login is refused.
func (c *connection) askLogin(login Credentials, ask func() error) error {
	c.user = login.User
	defer c.slot.Pause()()
	select {
	case c.server.logins <- struct{}{}:
		defer func() { <-c.server.logins }()
	case <-c.ctx.Done():
		return errDisconnect
	}
	err := c.server.guesses.Try(fmt.Sprint(login.Peer), login.User, login.Password, ask)
	if _, explained := errors.AsType[*exception](err); err != nil && !explained {
		return c.refuseLogin(login.Mechanism, err)
	}
	return err
}

// tune returns the limits that the client has chosen. A client that asks for no limit gets the server's.
func (c *connection) tune() (frame.Method, error) {
	heartbeat := uint16(c.server.opts.Heartbeat / time.Second)
	c.send(0, &frame.Method{ID: frame.ConnectionTune, ChannelMax: channelMax, FrameMax: frameMax, Heartbeat: heartbeat})
	err := c.expect(frame.ConnectionTuneOk)
	m := c.method
	m.ChannelMax = cmp.Or(m.ChannelMax, channelMax)
	m.FrameMax = cmp.Or(m.FrameMax, frameMax)
	switch {
	case err != nil:
	case m.ChannelMax > channelMax:
		err = refuse(notAllowed, "negotiated channel_max = %d is higher than the maximum allowed value (%d)", m.ChannelMax, channelMax)
	case m.FrameMax < frame.MinMax || m.FrameMax > frameMax:
		err = refuse(notAllowed, "negotiated frame_max = %d is not within %d to %d", m.FrameMax, frame.MinMax, frameMax)
	}
	return m, err
}
