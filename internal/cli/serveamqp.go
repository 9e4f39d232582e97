package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/server/openfiles"
)

// amqpStopTimeout is how long AMQP consumers may take to settle their deliveries after a signal.
const amqpStopTimeout = 10 * time.Second

var amqpLoginsSource = credentialSource{"amqp-logins-file", "BOURSE_AMQP_LOGINS"}

var amqpFlags = []Flag{
	{Name: "amqp", Arg: "HOST:PORT", Default: "off", Usage: "for RabbitMQ's clients (AMQP 0-9-1), usually on port 5672"},
	{Name: "amqp-logins-file", Arg: "FILE", Default: "",
		Usage: "their logins, one USER:PASSWORD per line; beside -definitions they reach only -vhost; default: BOURSE_AMQP_LOGINS"},
	{Name: "amqp-guest", Arg: "FROM", Default: string(deployment.GuestOff),
		Usage: "let the guest of -definitions log in: off (default), local (from loopback) or any; " +
			"beware that a sidecar or a proxy on this host makes every client local"},
	{Name: "amqps", Arg: "HOST:PORT", Default: "off", Usage: "a port for AMQP over TLS, usually 5671; -amqp then stays plaintext"},
	{Name: "amqp-cert", Arg: "FILE", Default: "", Usage: "the PEM certificate for -amqps, or without that for -amqp"},
	{Name: "amqp-key", Arg: "FILE", Default: "", Usage: "the PEM key for -amqp-cert"},
	{Name: "amqp-ca", Arg: "FILE", Default: "",
		Usage: "verify the certificates of clients with these PEM CAs, and offer the login EXTERNAL"},
	{Name: "amqp-client-cert", Arg: "WHEN", Default: "required", Usage: "required (default) or optional"},
	{Name: "amqp-cert-login", Arg: "NAME", Default: string(deployment.CertLoginPasswordless),
		Usage: "subject or common-name: a certificate logs in as that user of -definitions, even one with a password; " +
			"passwordless (default): by either name, but only as a user without a password"},
	{Name: "amqp-max-connections", Arg: "N", Default: amqp.DefaultMaxConnections,
		Usage: "the most AMQP connections; fewer if the limit on open files demands it"},
	{Name: "amqp-heartbeat", Arg: "TIME", Default: time.Minute, Usage: "the interval that the server proposes; default 60s; 0: none"},
	{Name: "amqp-consumer-timeout", Arg: "TIME", Default: bourse.MaxAckDeadline,
		Usage: "how long a client may leave a delivery unacked, without x-consumer-timeout"},
	{Name: "amqp-product", Arg: "NAME", Default: "", Usage: "what the server calls itself; default bourse"},
	{Name: "amqp-version", Arg: "VERSION", Default: "", Usage: "the version that the server reports; default: that of bourse"},
	{Name: "amqp-discard", Default: false,
		Usage: "drop the rejected messages and dead letters of AMQP queues that reach no other queue, and do not park them"},
	{Name: "insecure-amqp", Default: false, Usage: "allow AMQP without TLS on an address other than loopback"},
}

// amqpOptions lists the options that have no effect without a listener.
var amqpOptions = []string{
	"amqp-cert", "amqp-key", "amqp-ca", "amqp-client-cert", "insecure-amqp", amqpLoginsSource.option, "amqp-max-connections",
	"amqp-heartbeat", "amqp-consumer-timeout", "amqp-product", "amqp-version", "amqp-cert-login",
}

// amqpConfig holds the options and the state of the AMQP listeners of bourse serve.
type amqpConfig struct {
	given, givenTLS            string // the values of -amqp and -amqps
	cert, key, ca, clientCerts string
	insecure                   bool
	opts                       amqp.Options

	address, tlsAddress   *net.TCPAddr // of the plaintext port and of the TLS port; nil: off
	logins                *amqpLogins  // nil with -definitions
	tls                   *tls.Config
	listener, tlsListener net.Listener
	server                *amqp.Server // nil until serve has started one
	log                   *slog.Logger // set by options
}

func (a *amqpConfig) takeOptions(c *call) {
	a.given = option[string](c, "amqp")
	a.givenTLS = option[string](c, "amqps")
	a.cert = option[string](c, "amqp-cert")
	a.key = option[string](c, "amqp-key")
	a.ca = option[string](c, "amqp-ca")
	a.clientCerts = option[string](c, "amqp-client-cert")
	a.insecure = option[bool](c, "insecure-amqp")
	a.opts.Discard = option[bool](c, "amqp-discard")
	a.opts.MaxConnections = option[int](c, "amqp-max-connections")
	a.opts.Heartbeat = option[time.Duration](c, "amqp-heartbeat")
	a.opts.ConsumerTimeout = option[time.Duration](c, "amqp-consumer-timeout")
	a.opts.Product = option[string](c, "amqp-product")
	a.opts.Version = option[string](c, "amqp-version")
}

// read validates the parsed options, and reads the logins and the certificates.
func (a *amqpConfig) read(c *call, reloads *reloader) error {
	if err := a.readLimits(); err != nil {
		return err
	}
	if a.given == "off" && a.givenTLS == "off" {
		return refuseWithoutListener(c)
	}
	if err := a.readAddresses(c); err != nil {
		return err
	}
	if err := a.readLogins(c, reloads); err != nil {
		return err
	}
	return a.readTLS(c, reloads)
}

func refuseWithoutListener(c *call) error {
	options := amqpOptions
	if !c.given("definitions") { // the queues of the file get it too
		options = append([]string{"amqp-discard"}, options...)
	}
	for _, option := range options {
		if c.given(option) && c.flags.Lookup(option).Value.String() != "false" && !c.given("amqp") && !c.given("amqps") {
			return fmt.Errorf("-%s needs -amqp HOST:PORT", option)
		}
	}
	return nil
}

func (a *amqpConfig) readLimits() error {
	if a.opts.Heartbeat%time.Second != 0 {
		return fmt.Errorf("-amqp-heartbeat is %v, want whole seconds", a.opts.Heartbeat)
	}
	err := firstError(checkRange("amqp-heartbeat", a.opts.Heartbeat, 0, math.MaxUint16*time.Second),
		checkRange("amqp-consumer-timeout", a.opts.ConsumerTimeout, time.Millisecond, math.MaxInt64),
		checkRange("amqp-max-connections", a.opts.MaxConnections, 1, 1_000_000))
	if max(len(a.opts.Product), len(a.opts.Version)) > bourse.MaxNameBytes {
		err = fmt.Errorf("-amqp-product and -amqp-version are limited to %d bytes", bourse.MaxNameBytes)
	}
	a.opts.Heartbeat = cmp.Or(a.opts.Heartbeat, amqp.NoHeartbeat)
	return err
}

// readAddresses makes -amqp the TLS port if there is a certificate and no -amqps.
func (a *amqpConfig) readAddresses(c *call) (err error) {
	if a.given != "off" {
		a.address, err = resolveAddress("amqp", a.given)
	}
	switch {
	case err != nil:
	case a.givenTLS != "off":
		a.tlsAddress, err = resolveAddress("amqps", a.givenTLS)
	case c.given("amqp-cert") || c.given("amqp-key"):
		a.tlsAddress = a.address
		a.address = nil
	}
	return err
}

// listens reports whether there is a port for AMQP.
func (a *amqpConfig) listens() bool { return a.address != nil || a.tlsAddress != nil }

func (a *amqpConfig) readLogins(c *call, reloads *reloader) error {
	if c.given("definitions") { // definitionsConfig reads them
		return nil
	}
	a.logins = &amqpLogins{origin: c.origin(amqpLoginsSource)}
	text, err := c.followCredential(reloads, amqpLoginsSource, func(ctx context.Context, text string) error {
		return a.logins.replace(ctx, text, a.server, a.log)
	})
	if err != nil {
		return err
	}
	return a.logins.set(text)
}

func (a *amqpConfig) readTLS(c *call, reloads *reloader) (err error) {
	switch {
	case c.given("amqp-client-cert") && !c.given("amqp-ca"):
		return errors.New("-amqp-client-cert needs -amqp-ca FILE")
	case a.clientCerts != "required" && a.clientCerts != "optional":
		return fmt.Errorf("-amqp-client-cert is %q, want required or optional", a.clientCerts)
	case a.tlsAddress == nil && c.given("amqp-ca"):
		return errors.New("-amqp-ca needs -amqp-cert and -amqp-key")
	case a.tlsAddress == nil:
		return nil
	case !c.given("amqp-cert") && !c.given("amqp-key"):
		return errors.New("-amqps needs -amqp-cert and -amqp-key")
	}
	a.tls, err = loadTLSConfig(reloads, "amqp", a.cert, a.key)
	if err == nil && c.given("amqp-ca") {
		a.tls, err = withClientCAs(reloads, a.tls, "-amqp-ca", a.ca, a.clientCerts == "required")
	}
	return err
}

func (a *amqpConfig) listen(ls *listeners) (err error) {
	a.listener, err = ls.listen("amqp", a.address, nil)
	if err != nil {
		return err
	}
	option := "amqps"
	if a.givenTLS == "off" {
		option = "amqp"
	}
	a.tlsListener, err = ls.listen(option, a.tlsAddress, a.tls)
	return err
}

// forAdmin returns a nil interface if there is no server.
func (a *amqpConfig) forAdmin() admin.AMQPServer {
	if a.server == nil {
		return nil
	}
	return a.server
}

// facts returns the labels and the URLs of the listeners.
func (a *amqpConfig) facts() (all [][2]string) {
	label := "AMQP"
	if a.listener != nil {
		all = append(all, [2]string{label, "amqp://" + a.listener.Addr().String()})
		label = "AMQP with TLS"
	}
	if a.tlsListener != nil {
		all = append(all, [2]string{label, "amqps://" + a.tlsListener.Addr().String()})
	}
	return all
}

// options returns those of the server without its logins, and warns of what they imply.
func (a *amqpConfig) options(broker bourse.Options, vhosts int) amqp.Options {
	a.log = broker.Logger
	opts := a.opts
	opts.Logger = a.log
	opts.MaxBodyBytes = broker.MaxBodyBytes
	opts.AllowPlaintext = a.insecure
	files, limited := openfiles.Limit()
	if limited && len(a.facts()) > 0 && connectionsWithin(files, vhosts) < opts.MaxConnections {
		opts.MaxConnections = connectionsWithin(files, vhosts)
		a.log.Warn("the limit on open files lowers the limit on AMQP connections", "files", files, "connections", opts.MaxConnections,
			"cure", "raise it, as with ulimit -Hn or LimitNOFILE, or lower -amqp-max-connections")
	}
	return opts
}

// connectionsWithin returns how many connections leave enough of that many file descriptors to the log of each virtual host, to the other
// listeners, and to the connections that may be in their handshake.
func connectionsWithin(files, vhosts int) int {
	const forEachLog, forOthers = 140, 4900
	return files - min(files/2, forOthers+vhosts*forEachLog)
}

// serve starts the server on its listeners, if there are any. With a deployment it is that deployment's.
func (a *amqpConfig) serve(b *bourse.Broker, opts amqp.Options, d *deployment.Deployment, ls *listeners) (stop func(), err error) {
	switch {
	case len(a.facts()) == 0:
		return func() {}, nil
	case d != nil:
		a.server = d.AMQP()
	default:
		opts.Login = a.logins.login
		a.server, err = amqp.NewServer(b, opts)
		if err != nil {
			return nil, err
		}
	}
	for _, l := range []net.Listener{a.listener, a.tlsListener} {
		if l != nil {
			ls.start(a.server.Serve, l) // ends with stop, which closes the listener
		}
	}
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), amqpStopTimeout)
		defer cancel()
		if a.server.Shutdown(ctx) != nil {
			a.log.Warn("AMQP clients did not settle their deliveries in time, so these are requeued")
		}
	}, nil
}
