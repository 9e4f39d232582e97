package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/credential"
)

// amqpStopTimeout is how long AMQP consumers may take to settle their deliveries after a signal.
const amqpStopTimeout = 10 * time.Second

var amqpLoginsSource = credentialSource{"amqp-logins-file", "BOURSE_AMQP_LOGINS"}

// amqpConfig holds the options and the state of the AMQP listener of bourse serve.
type amqpConfig struct {
	given, cert, key  string // the values of -amqp, -amqp-cert and -amqp-key
	insecure, discard bool

	address   *net.TCPAddr // nil: off
	passwords map[string]string
	tls       *tls.Config // nil: plaintext
	listener  net.Listener
	server    admin.AMQPServer // nil until serve has started one
}

func (a *amqpConfig) define(c *call) {
	c.flags.StringVar(&a.given, "amqp", "off", "")
	c.flags.StringVar(&a.cert, "amqp-cert", "", "")
	c.flags.StringVar(&a.key, "amqp-key", "", "")
	c.flags.BoolVar(&a.insecure, "insecure-amqp", false, "")
	c.flags.BoolVar(&a.discard, "amqp-discard", false, "")
	c.flags.String(amqpLoginsSource.option, "", "")
}

// read validates the parsed options, and reads the logins and the certificate.
func (a *amqpConfig) read(c *call) (err error) {
	if a.given == "off" {
		for _, option := range []string{"amqp-cert", "amqp-key", "insecure-amqp", "amqp-discard", amqpLoginsSource.option} {
			if c.given(option) && !c.given("amqp") {
				return fmt.Errorf("-%s needs -amqp HOST:PORT", option)
			}
		}
		return nil
	}
	a.address, err = resolveAddress("amqp", a.given)
	if err != nil {
		return err
	}
	if err := a.readLogins(c); err != nil {
		return err
	}
	if c.given("amqp-cert") || c.given("amqp-key") {
		a.tls, err = loadTLSConfig("amqp", a.cert, a.key)
	} else if !a.address.IP.IsLoopback() && !a.insecure {
		err = fmt.Errorf("-amqp %s is not a loopback address, so passwords would cross the network in plaintext: "+
			"pass -amqp-cert and -amqp-key, or -insecure-amqp", a.given)
	}
	return err
}

func (a *amqpConfig) readLogins(c *call) error {
	text, err := c.credential(amqpLoginsSource)
	if err != nil {
		return err
	}
	logins, err := credential.Logins(text)
	if bad, ok := errors.AsType[*credential.LoginError](err); ok {
		return fmt.Errorf("login %d in %s %s", bad.Number, c.origin(amqpLoginsSource), bad.Reason)
	}
	a.passwords = map[string]string{}
	for _, login := range logins {
		a.passwords[login.User] = login.Password
	}
	if len(a.passwords) == 0 {
		return fmt.Errorf("-amqp needs lines of USER:PASSWORD in %v", amqpLoginsSource)
	}
	return nil
}

func (a *amqpConfig) listen() error {
	if a.address == nil {
		return nil
	}
	l, err := net.ListenTCP("tcp", a.address)
	if err != nil {
		return fmt.Errorf("%w; choose another address with -amqp", err)
	}
	a.listener = l
	if a.tls != nil {
		a.listener = tls.NewListener(l, a.tls)
	}
	return nil
}

func (a *amqpConfig) close() {
	if a.listener != nil {
		_ = a.listener.Close() // its server may have closed it
	}
}

func (a *amqpConfig) url() string {
	if a.tls != nil {
		return "amqps://" + a.listener.Addr().String()
	}
	return "amqp://" + a.listener.Addr().String()
}

// serve starts the server, if there is a listener. The result of Serve goes to failure.
func (a *amqpConfig) serve(b *bourse.Broker, log *slog.Logger, failure chan<- error) (stop func(), err error) {
	if a.listener == nil {
		return func() {}, nil
	}
	opts := amqp.Options{Login: amqp.Users(a.passwords), AllowPlaintext: a.insecure, Discard: a.discard, Logger: log}
	server, err := amqp.NewServer(b, opts)
	if err != nil {
		return nil, err
	}
	a.server = server
	go func() { failure <- server.Serve(a.listener) }() // ends with stop, which closes the listener
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), amqpStopTimeout)
		defer cancel()
		if server.Shutdown(ctx) != nil {
			log.Warn("AMQP clients did not settle their deliveries in time, so these are requeued")
		}
	}, nil
}
