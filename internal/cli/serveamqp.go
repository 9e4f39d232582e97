package cli

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
)

// amqpStopTimeout is how long AMQP consumers may take to settle their deliveries after a signal.
const amqpStopTimeout = 10 * time.Second

var amqpLoginsSource = credentialSource{"amqp-logins-file", "BOURSE_AMQP_LOGINS"}

// amqpConfig holds the options and the state of the AMQP listener of bourse serve.
type amqpConfig struct {
	given, cert, key  string // the values of -amqp, -amqp-cert and -amqp-key
	insecure, discard bool

	address  *net.TCPAddr // nil: off
	logins   *amqpLogins
	tls      *tls.Config // nil: plaintext
	listener net.Listener
	server   *amqp.Server // nil until serve has started one
	log      *slog.Logger // set with server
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
func (a *amqpConfig) read(c *call, reloads *reloader) (err error) {
	if a.given == "off" {
		for _, option := range []string{"amqp-cert", "amqp-key", "insecure-amqp", "amqp-discard", amqpLoginsSource.option} {
			if c.given(option) && c.flags.Lookup(option).Value.String() != "false" && !c.given("amqp") {
				return fmt.Errorf("-%s needs -amqp HOST:PORT", option)
			}
		}
		return nil
	}
	a.address, err = resolveAddress("amqp", a.given)
	if err != nil {
		return err
	}
	if err := a.readLogins(c, reloads); err != nil {
		return err
	}
	if c.given("amqp-cert") || c.given("amqp-key") {
		a.tls, err = loadTLSConfig(reloads, "amqp", a.cert, a.key)
	} else if !a.address.IP.IsLoopback() && !a.insecure {
		err = fmt.Errorf("-amqp %s is not a loopback address, so passwords would cross the network in plaintext: "+
			"pass -amqp-cert and -amqp-key, or -insecure-amqp", a.given)
	}
	return err
}

func (a *amqpConfig) readLogins(c *call, reloads *reloader) error {
	a.logins = &amqpLogins{origin: c.origin(amqpLoginsSource)}
	text, err := c.followCredential(reloads, amqpLoginsSource, func(ctx context.Context, text string) error {
		return a.logins.replace(ctx, text, a.server, a.log)
	})
	if err != nil {
		return err
	}
	return a.logins.set(text)
}

func (a *amqpConfig) listen(ls *listeners) (err error) {
	a.listener, err = ls.listen("amqp", a.address, a.tls)
	return err
}

// forAdmin returns a nil interface if there is no server.
func (a *amqpConfig) forAdmin() admin.AMQPServer {
	if a.server == nil {
		return nil
	}
	return a.server
}

func (a *amqpConfig) url() string {
	if a.tls != nil {
		return "amqps://" + a.listener.Addr().String()
	}
	return "amqp://" + a.listener.Addr().String()
}

// serve starts the server, if there is a listener.
func (a *amqpConfig) serve(b *bourse.Broker, ls *listeners) (stop func(), err error) {
	if a.listener == nil {
		return func() {}, nil
	}
	a.log = ls.log
	opts := amqp.Options{Login: a.logins.login, AllowPlaintext: a.insecure, Discard: a.discard, Logger: a.log}
	server, err := amqp.NewServer(b, opts)
	if err != nil {
		return nil, err
	}
	a.server = server
	ls.start(server.Serve, a.listener) // ends with stop, which closes the listener
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), amqpStopTimeout)
		defer cancel()
		if server.Shutdown(ctx) != nil {
			a.log.Warn("AMQP clients did not settle their deliveries in time, so these are requeued")
		}
	}, nil
}
