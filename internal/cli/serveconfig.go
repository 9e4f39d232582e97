package cli

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/bytesize"
	"github.com/boursemq/bourse/remote"
)

var serveDirFlags = []Flag{
	{Name: "dir", Arg: "DIR", Default: "",
		Usage: "the data directory; it is created if necessary, and shared with local processes; with -definitions the default is " +
			defaultDir},
}

// ServeFlags are the options of Call.Serve, apart from -dir.
var ServeFlags = WithVariables(SecretFlags, []Flag{
	{Name: "definitions", Arg: "FILE", Default: "",
		Usage: "RabbitMQ's export: users, permissions, virtual hosts, policies and topology"},
	{Name: "vhost", Arg: "NAME", Default: "",
		Usage: "the virtual host of the file for -listen and /admin/, default /; a cluster serves only this one"},
	{Name: "listen", Arg: "HOST:PORT|off", Default: "127.0.0.1:7001",
		Usage: "for remote.Dial and bourse -at; always TLS; default 127.0.0.1:7001 if there is a secret"},
	{Name: "http", Arg: "HOST:PORT|off", Default: defaultHTTPAddress,
		Usage: "for the web UI at /admin/, and without a login /metrics and /health/"},
	{Name: "probes", Arg: "HOST:PORT", Default: "off",
		Usage: "a listener with only /health/ and /metrics, which answers while the directory opens"},
	{Name: "login-file", Arg: "FILE", Default: "", Usage: "USER:PASSWORD for the web UI and its API; default: BOURSE_LOGIN"},
	{Name: "no-ui", Default: false, Usage: "serve only metrics and probes on -http"},
	{Name: "http-cert", Arg: "FILE", Default: "", Usage: "serve HTTPS with this PEM certificate"},
	{Name: "http-key", Arg: "FILE", Default: "", Usage: "the PEM key for -http-cert"},
	{Name: "insecure-http", Default: false,
		Usage: "allow the login over plain HTTP on an address other than loopback, as behind a TLS proxy"},
	{Name: "memory-limit", Arg: "BYTES", Default: "",
		Usage: "for all virtual hosts together, such as 2GiB; default 512MiB, at least 8MiB"},
	{Name: "max-body", Arg: "BYTES", Default: "", Usage: "the largest body of a message; default 16MiB, at most 128MiB"},
	{Name: "lease", Arg: "TIME", Default: remote.DefaultLease,
		Usage: "how long a TCP client may be silent before its messages are requeued"},
	{Name: "stop-delay", Arg: "TIME", Default: time.Duration(0),
		Usage: "after a signal, keep serving for this long while the readiness probe fails; default 0"},
	{Name: "log-level", Arg: "LEVEL", Default: "info", Usage: "debug, info (default), warn or error"},
}, amqpFlags, managementFlags)

// ServeNotes is the help of Call.Serve.
const ServeNotes = `There are no default credentials. Without a secret there is no TCP listener, and without a login no web UI;
-listen, -http or -amqp without its credential is an error.
The users of -definitions serve as logins, and a token must have the name of one.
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
	hasUI, insecureHTTP  bool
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
	cfg.broker.Dir = option[string](c, "dir")
	listen := option[string](c, "listen")
	web := option[string](c, "http")
	probes := option[string](c, "probes")
	cert := option[string](c, "http-cert")
	key := option[string](c, "http-key")
	noUI := option[bool](c, "no-ui")
	cfg.insecureHTTP = option[bool](c, "insecure-http")
	memory := option[string](c, "memory-limit")
	level := option[string](c, "log-level")
	cfg.server.Lease = option[time.Duration](c, "lease")
	cfg.stopDelay = option[time.Duration](c, "stop-delay")
	maxBody := option[string](c, "max-body")
	cfg.amqp.takeOptions(c)
	cfg.definitions.takeOptions(c)
	cfg.management.takeOptions(c)
	c.reportChangedSecret(cfg.reloads, secretSource)
	c.reportChangedSecret(cfg.reloads, previousSource)
	if cfg.broker.Dir == "" && c.given("definitions") && !c.given("dir") {
		cfg.broker.Dir, err = filepath.Abs(defaultDir) // so that the output shows where it is
		if err != nil {
			return cfg, err
		}
	}
	if cfg.broker.Dir == "" {
		return cfg, fmt.Errorf("name the data directory with -dir or BOURSE_DIR; see %s help serve", c.program.Name)
	}
	if isBucketURL(cfg.broker.Dir) {
		return cfg, fmt.Errorf("-dir: %w", errBucketAsDir)
	}
	if cfg.logLevel.UnmarshalText([]byte(level)) != nil {
		return cfg, fmt.Errorf("-log-level is %q, want debug, info, warn or error", level)
	}
	if c.given("memory-limit") {
		var ok bool
		cfg.broker.MemoryLimit, ok = bytesize.Parse(memory)
		if !ok || cfg.broker.MemoryLimit < 8<<20 {
			return cfg, fmt.Errorf("-memory-limit is %q, want at least 8MiB, such as 512MiB or 2GiB", memory)
		}
	}
	if c.given("max-body") {
		size, ok := bytesize.Parse(maxBody)
		if !ok || size < 1 || size > bourse.MaxBodyBytes {
			return cfg, fmt.Errorf("-max-body is %q, want 1 byte to 128MiB, such as 64MiB", maxBody)
		}
		cfg.broker.MaxBodyBytes = int(size)
	}
	err = firstError(c.operands(0, 0), checkRange("lease", cfg.server.Lease, 100*time.Millisecond, time.Hour),
		checkRange("stop-delay", cfg.stopDelay, 0, time.Hour))
	if err == nil {
		cfg.broker.Offsite, err = c.offsite()
	}
	if err == nil {
		err = cfg.readListen(c, listen)
	}
	if err == nil {
		err = cfg.readHTTP(c, web, noUI)
	}
	if err == nil && probes != "off" {
		cfg.probes, err = resolveAddress("probes", probes)
	}
	if err == nil {
		err = cfg.amqp.read(c, cfg.reloads)
	}
	if err == nil {
		err = cfg.definitions.read(c, &cfg)
	}
	if err == nil {
		err = cfg.management.read(c, cfg.reloads, cfg.amqp.logins)
	}
	if err == nil && cfg.http != nil && (c.given("http-cert") || c.given("http-key")) {
		cfg.tls, err = loadTLSConfig(cfg.reloads, "http", cert, key)
	}
	if err == nil {
		err = cfg.refusePlaintext()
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
