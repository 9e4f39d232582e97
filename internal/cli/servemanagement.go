package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/server/deployment"
)

var managementFlags = []Flag{
	{Name: "management", Arg: "HOST:PORT", Default: "off", Usage: "RabbitMQ's management API, read-only, usually on port 15672"},
	{Name: "management-cert", Arg: "FILE", Default: "", Usage: "serve the management API over HTTPS with this PEM certificate"},
	{Name: "management-key", Arg: "FILE", Default: "", Usage: "the PEM key for -management-cert"},
	{Name: "insecure-management", Default: false, Usage: "allow the management API without TLS on an address other than loopback"},
}

// managementConfig holds the options and the state of the management API of bourse serve.
type managementConfig struct {
	given, cert, key string
	insecure         bool

	address  *net.TCPAddr // nil: off
	tls      *tls.Config  // nil: plaintext
	listener net.Listener
	handler  *management.Handler // nil until serve
}

func (m *managementConfig) takeOptions(c *call) {
	m.given = option[string](c, "management")
	m.cert = option[string](c, "management-cert")
	m.key = option[string](c, "management-key")
	m.insecure = option[bool](c, "insecure-management")
}

// read validates the parsed options, and reads the certificate. The logins are those of -amqp, and nil without them.
func (m *managementConfig) read(c *call, reloads *reloader, logins *amqpLogins) (err error) {
	hasCertificate := c.given("management-cert") || c.given("management-key")
	if m.given == "off" {
		if (hasCertificate || m.insecure) && !c.given("management") {
			return errors.New("-management-cert, -management-key and -insecure-management need -management HOST:PORT")
		}
		return nil
	}
	m.address, err = resolveAddress("management", m.given)
	switch {
	case err != nil:
	case logins == nil && !c.given("definitions"):
		err = errors.New("-management needs the users of -definitions FILE, or -amqp with its logins")
	case hasCertificate:
		m.tls, err = loadTLSConfig(reloads, "management", m.cert, m.key)
	}
	return err
}

func (m *managementConfig) listen(ls *listeners) (err error) {
	m.listener, err = ls.listenHTTP("management", m.address, m.tls)
	return err
}

// serve starts the API on its listener, if there is one. With a deployment it has that deployment's users.
func (m *managementConfig) serve(a *amqpConfig, d *deployment.Deployment, ls *listeners) (err error) {
	if m.listener == nil {
		return nil
	}
	server, opts := a.server, management.Options{Logger: ls.log, Login: a.logins.managementLogin}
	if d != nil {
		server = d.AMQP()
		opts.Login = d.ManagementLogin
	}
	m.handler, err = management.NewHandler(server, opts)
	if err != nil {
		return err
	}
	site := newHTTPServer(ls.log)
	site.Handler = deployment.WithPeer(m.handler)
	site.MaxHeaderBytes = 32 << 10
	ls.startSite(site, m.listener)
	return nil
}

// managementLogin is a management.Options.Login. The logins have all permissions in the one virtual host.
func (l *amqpLogins) managementLogin(ctx context.Context, user, password string) (management.User, error) {
	_, err := l.login(ctx, amqp.Credentials{User: user, Password: password})
	return management.User{Tags: []string{"administrator"}, VHosts: []string{"/"}}, err
}

func (m *managementConfig) close() {
	if m.handler != nil {
		m.handler.Close()
	}
}

// facts returns the label and the URL of the listener, if there is one.
func (m *managementConfig) facts() [][2]string {
	if m.listener == nil {
		return nil
	}
	scheme := "http://"
	if m.tls != nil {
		scheme = "https://"
	}
	return [][2]string{{"management API", scheme + m.listener.Addr().String() + "/api/"}}
}
