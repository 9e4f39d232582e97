package cli

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

const serveHelp = `  -dir DIR                     the data directory; it is created if necessary, and shared with local processes;
                               with -definitions the default is bourse-data
` + ServeHelp

// ServeHelp explains the options of Call.Serve, apart from -dir.
const ServeHelp = `  -definitions FILE            RabbitMQ's export: users, permissions, virtual hosts, policies and topology
  -vhost NAME                  the virtual host of the file for -listen and /admin/, default /; a cluster serves only this one
  -listen HOST:PORT|off        for remote.Dial and bourse -at; always TLS; default 127.0.0.1:7001 if there is a secret
  -secret-file FILE            from bourse secret; default: the environment variable BOURSE_SECRET
  -previous-secret-file FILE   keeps old tokens valid during a rotation; default: BOURSE_PREVIOUS_SECRET
  -http HOST:PORT|off          for the web UI at /admin/, and without a login /metrics and /health/; default 127.0.0.1:8080
  -probes HOST:PORT            a listener with only /health/ and /metrics, which answers while the directory opens; default off
  -login-file FILE             USER:PASSWORD for the web UI and its API; default: BOURSE_LOGIN
  -no-ui                       serve only metrics and probes on -http
  -http-cert FILE, -http-key FILE  serve HTTPS with this PEM certificate and key
  -insecure-http               allow the login over plain HTTP on an address other than loopback, as behind a TLS proxy
  -amqp HOST:PORT              for RabbitMQ's clients (AMQP 0-9-1), usually on port 5672; default off
  -amqp-logins-file FILE       their logins, one USER:PASSWORD per line; default: BOURSE_AMQP_LOGINS
  -amqps HOST:PORT             a port for AMQP over TLS, usually 5671; -amqp then stays plaintext; default off
  -amqp-cert FILE, -amqp-key FILE  the PEM certificate and key for -amqps, or without that for -amqp
  -amqp-ca FILE                verify the certificates of clients with these PEM CAs, and offer the login EXTERNAL
  -amqp-client-cert WHEN       required (default) or optional
  -amqp-max-connections N      default 20000, or fewer if the limit on open files demands it
  -amqp-heartbeat TIME         the interval that the server proposes; default 60s; 0: none
  -amqp-consumer-timeout TIME  how long a client may leave a delivery unacked, without x-consumer-timeout; default 168h
  -amqp-product NAME, -amqp-version VERSION  what the server calls itself; default bourse and its version
  -amqp-discard                drop what AMQP clients reject from queues without a dead-letter exchange, and do not park it
  -insecure-amqp               allow AMQP without TLS on an address other than loopback
  -management HOST:PORT        RabbitMQ's management API, read-only, usually on port 15672; default off
  -management-cert FILE, -management-key FILE  serve it over HTTPS with this PEM certificate and key
  -insecure-management         allow it without TLS on an address other than loopback
  -memory-limit BYTES          for all virtual hosts together, such as 2GiB; default 512MiB, at least 8MiB
  -max-body BYTES              the largest body of a message; default 16MiB, at most 128MiB
  -lease TIME                  how long a TCP client may be silent before its messages are requeued; default 10s
  -stop-delay TIME             after a signal, keep serving for this long while the readiness probe fails; default 0
  -log-level LEVEL             debug, info (default), warn or error

There are no default credentials. Without a secret there is no TCP listener, and without a login no web UI; -listen, -http or
-amqp without its credential is an error. The users of -definitions serve as logins, and a token must have the name of one.
Port 0 picks a free port. The addresses go to stdout, and the log to stderr.
Every option can come from the environment: -foo-bar is BOURSE_FOO_BAR. The command line wins, and an empty variable is unset.
Definitions, certificates and logins are reloaded on SIGHUP, and when their files change. A new secret needs a restart.
SIGINT or SIGTERM stops the broker cleanly, with exit status 0. A second signal ends the process at once.
`

const defaultHTTPAddress = "127.0.0.1:8080"

// serveConfig is the validated command line and environment of serve.
type serveConfig struct {
	broker    bourse.Options
	server    remote.ServerOptions
	logLevel  slog.Level
	stopDelay time.Duration

	listen, http, probes *net.TCPAddr // nil: none
	login                *uiLogin     // nil: none beside the users of -definitions
	hasUI                bool
	tls                  *tls.Config // of http; nil: plaintext

	amqp        *amqpConfig
	definitions *definitionsConfig
	management  *managementConfig
	reloads     *reloader

	whyNoListen, whyNoUI string
}

// serveConfig reads all options and credentials. It opens neither a port nor the directory.
func (c *call) serveConfig() (cfg serveConfig, err error) {
	cfg.amqp = &amqpConfig{}
	cfg.definitions = &definitionsConfig{}
	cfg.management = &managementConfig{}
	cfg.reloads = &reloader{}
	c.flags.StringVar(&cfg.broker.Dir, "dir", "", "")
	listen, web := c.flags.String("listen", "127.0.0.1:7001", ""), c.flags.String("http", defaultHTTPAddress, "")
	probes := c.flags.String("probes", "off", "")
	for _, s := range []credentialSource{secretSource, previousSource, loginSource} {
		c.flags.String(s.option, "", "")
	}
	cert, key := c.flags.String("http-cert", "", ""), c.flags.String("http-key", "", "")
	noUI, insecure := c.flags.Bool("no-ui", false, ""), c.flags.Bool("insecure-http", false, "")
	memory, level := c.flags.String("memory-limit", "", ""), c.flags.String("log-level", "info", "")
	c.flags.DurationVar(&cfg.server.Lease, "lease", remote.DefaultLease, "")
	c.flags.DurationVar(&cfg.stopDelay, "stop-delay", 0, "")
	maxBody := c.flags.String("max-body", "", "")
	cfg.amqp.define(c)
	cfg.definitions.define(c)
	cfg.management.define(c)
	c.environment.options = c.optionNames()
	if err := c.parse(); err != nil {
		return cfg, err
	}
	c.reportChangedSecret(cfg.reloads, secretSource)
	c.reportChangedSecret(cfg.reloads, previousSource)
	if cfg.broker.Dir == "" && c.given("definitions") && !c.given("dir") {
		cfg.broker.Dir, err = filepath.Abs(defaultDir) // so that the output shows where it is
		if err != nil {
			return cfg, err
		}
	}
	if cfg.broker.Dir == "" {
		return cfg, fmt.Errorf("name the data directory with -dir or BOURSE_DIR; see %s help serve", c.programName())
	}
	if cfg.logLevel.UnmarshalText([]byte(*level)) != nil {
		return cfg, fmt.Errorf("-log-level is %q, want debug, info, warn or error", *level)
	}
	if c.given("memory-limit") {
		var ok bool
		cfg.broker.MemoryLimit, ok = parseBytes(*memory)
		if !ok || cfg.broker.MemoryLimit < 8<<20 {
			return cfg, fmt.Errorf("-memory-limit is %q, want at least 8MiB, such as 512MiB or 2GiB", *memory)
		}
	}
	if c.given("max-body") {
		size, ok := parseBytes(*maxBody)
		if !ok || size < 1 || size > bourse.MaxBodyBytes {
			return cfg, fmt.Errorf("-max-body is %q, want 1 byte to 128MiB, such as 64MiB", *maxBody)
		}
		cfg.broker.MaxBodyBytes = int(size)
	}
	err = firstError(c.operands(0, 0), checkRange("lease", cfg.server.Lease, 100*time.Millisecond, time.Hour),
		checkRange("stop-delay", cfg.stopDelay, 0, time.Hour))
	if err == nil {
		err = cfg.readListen(c, *listen)
	}
	if err == nil {
		err = cfg.readHTTP(c, *web, *noUI)
	}
	if err == nil && *probes != "off" {
		cfg.probes, err = resolveAddress("probes", *probes)
	}
	if err == nil {
		err = cfg.amqp.read(c, cfg.reloads)
	}
	if err == nil {
		err = cfg.definitions.read(c, cfg.reloads)
	}
	if err == nil {
		err = cfg.management.read(c, cfg.reloads, cfg.amqp.logins)
	}
	if err == nil && cfg.http != nil && (c.given("http-cert") || c.given("http-key")) {
		cfg.tls, err = loadTLSConfig(cfg.reloads, "http", *cert, *key)
	}
	if err == nil && cfg.hasUI && cfg.tls == nil && !cfg.http.IP.IsLoopback() && !*insecure {
		err = fmt.Errorf("-http %s is not a loopback address, so the login would cross the network in plaintext: "+
			"pass -http-cert and -http-key, or -insecure-http behind a TLS proxy, or -no-ui", *web)
	}
	return cfg, err
}

func (cfg *serveConfig) readListen(c *call, address string) (err error) {
	if address == "off" {
		cfg.whyNoListen = "-listen is off"
		return nil
	}
	cfg.server.Secret, err = c.secret(secretSource)
	if err != nil {
		return err
	}
	if err := c.refuseMistake(cfg.server.Secret, cfg.broker.Dir); err != nil {
		return err
	}
	cfg.server.PreviousSecret, err = c.secret(previousSource)
	if err != nil {
		return err
	}
	switch {
	case cfg.server.Secret != "":
		cfg.listen, err = resolveAddress("listen", address)
	case cfg.server.PreviousSecret != "":
		err = fmt.Errorf("%s needs the new secret in %v", c.origin(previousSource), secretSource)
	case c.given("listen"):
		err = fmt.Errorf("-listen needs a secret in %v; bourse secret makes one", secretSource)
	default:
		cfg.whyNoListen = "there is no secret in " + secretSource.String()
	}
	return err
}

func (cfg *serveConfig) readHTTP(c *call, address string, noUI bool) (err error) {
	if address == "off" {
		cfg.whyNoUI = "-http is off"
		return nil
	}
	cfg.http, err = resolveAddress("http", address)
	if err != nil || noUI {
		cfg.whyNoUI = "-no-ui is set"
		return err
	}
	login := &uiLogin{origin: c.origin(loginSource)}
	text, err := c.followCredential(cfg.reloads, loginSource, login.set)
	if err != nil {
		return err
	}
	cfg.hasUI = text != "" || c.given("definitions")
	switch {
	case text == "" && cfg.hasUI:
	case text == "" && c.given("http"):
		return fmt.Errorf("-http needs USER:PASSWORD in %v, or -no-ui to serve only metrics and probes", loginSource)
	case text == "":
		cfg.whyNoUI = "there is no login in " + loginSource.String()
	default:
		cfg.login = login
		return login.set(c.ctx, text)
	}
	return nil
}

// resolveAddress resolves a listen address once, so that the address that is checked is the one that is bound.
func resolveAddress(option, address string) (*net.TCPAddr, error) {
	if !hostAndPort.MatchString(address) { // an empty address would mean all interfaces
		return nil, fmt.Errorf("-%s is %q, want HOST:PORT, :PORT for all interfaces, or off", option, address)
	}
	a, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("-%s: %w", option, err)
	}
	return a, nil
}
