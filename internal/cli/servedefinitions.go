package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/server/deployment"
)

// defaultDir is the data directory of serve -definitions. It is not beside the file, which is often in a read-only place.
const defaultDir = "bourse-data"

// definitionsConfig holds the options and the state of serve -definitions.
type definitionsConfig struct {
	file, vhost string
	guest       deployment.Guest
	opts        deployment.Options // apart from those of the broker and the AMQP server

	config     *deployment.Config     // nil without a file
	deployment *deployment.Deployment // nil until open
}

func (d *definitionsConfig) takeOptions(c *call) {
	d.file = option[string](c, "definitions")
	d.vhost = option[string](c, "vhost")
	d.guest = deployment.Guest(option[string](c, "amqp-guest"))
	d.opts.CertLogin = deployment.CertLogin(option[string](c, "amqp-cert-login"))
}

// checkOptions refuses the options that would have no effect.
func (d *definitionsConfig) checkOptions(c *call) error {
	guests := []deployment.Guest{deployment.GuestOff, deployment.GuestLocal, deployment.GuestAny}
	names := []deployment.CertLogin{deployment.CertLoginPasswordless, deployment.CertLoginSubject, deployment.CertLoginCommonName}
	namesUser := d.opts.CertLogin != deployment.CertLoginPasswordless
	switch {
	case !slices.Contains(guests, d.guest):
		return fmt.Errorf("-amqp-guest is %.64q, want off, local or any", d.guest)
	case !slices.Contains(names, d.opts.CertLogin):
		return fmt.Errorf("-amqp-cert-login is %.64q, want subject, common-name or passwordless", d.opts.CertLogin)
	case namesUser && !c.given("amqp-ca"):
		return errors.New("-amqp-cert-login needs -amqp-ca FILE")
	case c.given("definitions"):
		return nil
	case c.given("vhost"):
		return errors.New("-vhost needs -definitions FILE")
	case d.guest != deployment.GuestOff:
		return errors.New("-amqp-guest needs -definitions FILE")
	case namesUser:
		return errors.New("-amqp-cert-login needs -definitions FILE")
	}
	return nil
}

// read validates the file, if there is one. It follows the other options of cfg, which say how a user can log in.
func (d *definitionsConfig) read(c *call, cfg *serveConfig) error {
	if err := d.checkOptions(c); err != nil || !c.given("definitions") {
		return err
	}
	d.opts.Passwordless = cfg.listen != nil || cfg.amqp.listens() && c.given("amqp-ca")
	d.opts.LoginOptional = cfg.login != nil && !cfg.amqp.listens()
	cfg.reloads.add(reloadable{
		what: "-definitions", files: []string{d.file}, maxBytes: deployment.MaxFileBytes,
		apply:         func(ctx context.Context, contents [][]byte) error { return d.deployment.Reload(ctx, contents[0]) },
		applyOnHangup: func(ctx context.Context, contents [][]byte) error { return d.deployment.ReloadAll(ctx, contents[0]) },
	})
	text, err := c.input(d.file, deployment.MaxFileBytes)
	if err == nil {
		d.config, err = deployment.Read(c.ctx, text, deployment.Scope{Cluster: c.servesNode, VHost: d.vhost, Guest: d.guest})
	}
	if err != nil {
		return fmt.Errorf("-definitions: %s", strings.TrimPrefix(err.Error(), "bourse: "))
	}
	if !cfg.amqp.listens() {
		return nil
	}
	return d.readLogins(c, cfg.reloads)
}

// readLogins adds the AMQP logins to the users of the file. There may be none, so that the last one can be revoked.
func (d *definitionsConfig) readLogins(c *call, reloads *reloader) error {
	origin := c.origin(amqpLoginsSource)
	text, err := c.followCredential(reloads, amqpLoginsSource, func(_ context.Context, text string) error {
		passwords, err := passwordsIn(text, origin)
		if err != nil {
			return err
		}
		return d.deployment.ReloadLogins(passwords)
	})
	if err != nil && !errors.Is(err, errEmptyCredential) {
		return err
	}
	passwords, err := passwordsIn(text, origin)
	if err != nil {
		return err
	}
	d.config, err = d.config.WithLogins(passwords)
	return err
}

func (d *definitionsConfig) vhostCount() int {
	if d.config == nil {
		return 1
	}
	return d.config.VHostCount()
}

// open opens the other virtual hosts beside the broker that is served, if there is a file.
func (d *definitionsConfig) open(ctx context.Context, s *Served, broker bourse.Options, server amqp.Options) (err error) {
	if d.config == nil {
		return nil
	}
	opts := d.opts
	opts.Broker = broker
	opts.AMQP = server
	if announce := s.SetDefinitions; announce != nil {
		opts.Loaded = func(c *deployment.Config) {
			announce(fmt.Sprintf("%s for the virtual host %q", c.Digest, c.MainVHost()))
		}
	}
	d.deployment, err = deployment.Open(ctx, d.config, s.Broker, opts)
	if err != nil {
		return err
	}
	var names []string
	for _, v := range d.deployment.VHosts() {
		names = append(names, quoteName(v.Name))
	}
	s.Facts = append(s.Facts, [2]string{"definitions", fmt.Sprintf("%s, digest %s", escapeText(d.file), d.config.Digest)},
		[2]string{"virtual hosts", strings.Join(names, ", ")})
	return nil
}

// close closes the brokers that open has opened.
func (d *definitionsConfig) close() error {
	if d.deployment == nil {
		return nil
	}
	return d.deployment.Close()
}
