package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/auth"
	"github.com/boursemq/bourse/remote/internal/server"
)

// DefaultLease is the default of ServerOptions.Lease, and the lease in a shared directory.
const DefaultLease = 10 * time.Second

const defaultMaxClients = 10_000

// ServerOptions configure a Server. Without Secret and TLS it can serve only Unix sockets. It logs to the broker's Options.Logger.
type ServerOptions struct {
	// Secret is what the server's TLS key and the tokens of its clients are derived from. It has at least 32 random bytes, such as the
	// output of `bourse secret`, and is the same on all nodes of a cluster. It may be replicate.Config.Secret. Clients never get it.
	//
	// A text that was probably passed by mistake, such as a path or an unexpanded variable, is refused if the broker has just created
	// its Options.Dir. Otherwise it is used as it is, with a warning, so that existing tokens stay valid.
	Secret string
	// PreviousSecret keeps the tokens of an earlier Secret valid during a rotation.
	PreviousSecret string
	// TLS replaces the key that Secret gives the server, for programs with their own certificates. Only TLS 1.3 is used. Without Secret,
	// ClientAuth must be tls.RequireAndVerifyClientCert, which needs ClientCAs. A client's name is then the common name of its certificate,
	// or else its first alternative name with the type as a prefix: "URI:", "DNS:", "email:" or "IP:", in this order.
	// A certificate without any name is refused. ClientCAs must also be set in what GetConfigForClient returns.
	TLS *tls.Config

	// Authorize reports whether a client may do something. Nil allows everything to every authenticated client. It is called concurrently
	// and for every message, so it should be fast. A panic is logged, and refuses the access. It is asked again at least once per Lease:
	// a refusal of Connect then ends the session, and one of Consume the consumers of that queue. Their messages are requeued.
	Authorize func(Access) bool

	// AMQPRules lets Authorize grant no more than RabbitMQ's permissions would. A binding then needs Bind on its target, so that Publish on
	// a queue stands only for the default exchange. Declaring a dead-letter target or an alternate exchange needs Consume on its source.
	AMQPRules bool
	// Backup, if not nil, answers a client's Broker.Backup, for a server whose broker is only a part of its data. It must end with ctx.
	Backup func(ctx context.Context, w io.Writer) error

	// Lease is how long a client may be silent before its unacked messages are requeued, with one failure each: DefaultLease by default,
	// and from 100 ms to one hour. The client cancels its handlers after three quarters of that. On a Unix socket the end of a process is
	// noticed at once. Running jobs survive a restart of the server that takes up to half of the lease.
	Lease time.Duration
	// MaxClients limits the sessions. The default is 10,000. Further clients wait, and try again.
	MaxClients int
}

// config validates the options.
func (o *ServerOptions) config() (cfg server.Config, err error) {
	cfg = server.Config{Lease: cmp.Or(o.Lease, DefaultLease), MaxClients: cmp.Or(o.MaxClients, defaultMaxClients)}
	cfg.AMQPRules = o.AMQPRules
	cfg.Backup = o.Backup
	switch {
	case cfg.Lease < 100*time.Millisecond || cfg.Lease > time.Hour:
		return cfg, engine.Invalid("ServerOptions.Lease", "is %v, want 100ms to 1h, or 0", o.Lease)
	case o.MaxClients < 0:
		return cfg, engine.Invalid("ServerOptions.MaxClients", "is %d, which is negative", o.MaxClients)
	case o.Secret == "" && o.PreviousSecret != "":
		return cfg, engine.Invalid("ServerOptions.PreviousSecret", "is set without Secret")
	case o.Secret == "" && o.TLS != nil && o.TLS.ClientAuth != tls.RequireAndVerifyClientCert:
		return cfg, engine.Invalid("ServerOptions.TLS", "would admit anybody: set Secret, or ClientAuth to tls.RequireAndVerifyClientCert")
	}
	for _, s := range [][2]string{{"ServerOptions.Secret", o.Secret}, {"ServerOptions.PreviousSecret", o.PreviousSecret}} {
		if s[1] != "" {
			secret, err := parseSecret(s[0], s[1])
			if err != nil {
				return cfg, err
			}
			cfg.Secrets = append(cfg.Secrets, secret)
		}
	}
	if authorize := o.Authorize; authorize != nil {
		cfg.Authorize = func(a server.Access) bool {
			return authorize(Access{Client: a.Client, Action: Action(a.Action), Queue: a.Queue, Exchange: a.Exchange, Schedule: a.Schedule})
		}
	}
	if o.TLS != nil {
		cfg.TLS, err = serverTLS(o.TLS, o.Secret != "")
	} else if o.Secret != "" {
		cfg.TLS, err = auth.ServerConfig(cfg.Secrets)
	}
	if cfg.TLS != nil {
		cfg.TLS.DynamicRecordSizingDisabled = true // small records cost a system call each
	}
	return cfg, err
}

// checkMistakes refuses a secret that is probably not the intended one, unless tokens may have been made from it already.
func (o *ServerOptions) checkMistakes(of backend.Parts) error {
	mistake := credential.Mistake(o.Secret)
	if mistake != nil && of.NewDir {
		return engine.Invalid("ServerOptions.Secret", "%s", credential.Refusal(mistake))
	}
	credential.Warn(of.Log, "ServerOptions.Secret", mistake)
	credential.Warn(of.Log, "ServerOptions.PreviousSecret", credential.Mistake(o.PreviousSecret))
	return nil
}

// Server serves a broker to the clients of Dial. It is safe for concurrent use.
type Server struct{ s *server.Server }

// NewServer returns a server for b, which may be a single process, a node of a cluster, or the result of Share. Closing b shuts the server
// down. If b comes from Dial, its clients must not also know the address of b's own server, which could not recognize their resends.
//
// Errors: a *bourse.InvalidError, or bourse.ErrClosed.
//
// If b comes from Dial, the consumers of the server's clients do not survive a restart of the server. With Share they do, but the
// deliveries of Get do not.
func NewServer(b *bourse.Broker, opts ServerOptions) (*Server, error) {
	cfg, err := opts.config()
	if err == nil && b == nil {
		err = engine.Invalid("broker", "is nil")
	}
	var s *server.Server
	if err == nil {
		err = opts.checkMistakes(backend.PartsOf(b))
	}
	if err == nil {
		s, err = server.New(backend.PartsOf(b), cfg)
	}
	if err != nil {
		return nil, errtext.Errorf("new server: %w", err)
	}
	return &Server{s}, nil
}

// Serve accepts clients on l until the server is shut down, and then returns nil. It closes l. It may be called for several listeners.
//
// Pass a plain listener: the server adds TLS itself. A Unix socket has neither TLS nor tokens, and admits whoever may write its file.
// Serve returns a *bourse.InvalidError at once for an abstract socket, which has no file, and for any other listener unless ServerOptions
// has a Secret or TLS.
func (s *Server) Serve(l net.Listener) error { return s.s.Serve(l) }

// Shutdown closes the listeners and ends all sessions. Requests in flight get a moment to finish, and the clients resend the rest to the
// next server that they find. They keep their unacked messages for one lease, after which those are requeued without counting a failure.
// The broker stays open. If ctx ends first, Shutdown closes the connections and returns an error that matches ctx.Err().
func (s *Server) Shutdown(ctx context.Context) error { return s.s.Shutdown(ctx) }
