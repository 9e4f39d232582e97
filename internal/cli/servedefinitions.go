package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/deployment"
)

// defaultDir is the data directory of serve -definitions. It is not beside the file, which is often in a read-only place.
const defaultDir = "bourse-data"

// definitionsConfig holds the options and the state of serve -definitions.
type definitionsConfig struct {
	file, vhost string

	config     *deployment.Config     // nil without a file
	deployment *deployment.Deployment // nil until open
}

func (d *definitionsConfig) takeOptions(c *call) {
	d.file = option[string](c, "definitions")
	d.vhost = option[string](c, "vhost")
}

// read validates the file, if there is one.
func (d *definitionsConfig) read(c *call, reloads *reloader) error {
	if !c.given("definitions") {
		if c.given("vhost") {
			return errors.New("-vhost needs -definitions FILE")
		}
		return nil
	}
	reloads.add(reloadable{
		what: "-definitions", files: []string{d.file}, maxBytes: deployment.MaxFileBytes,
		apply:         func(ctx context.Context, contents [][]byte) error { return d.deployment.Reload(ctx, contents[0]) },
		applyOnHangup: func(ctx context.Context, contents [][]byte) error { return d.deployment.ReloadAll(ctx, contents[0]) },
	})
	text, err := c.input(d.file, deployment.MaxFileBytes)
	if err == nil {
		d.config, err = deployment.Read(c.ctx, text, deployment.Scope{Cluster: c.servesNode, VHost: d.vhost})
	}
	if err != nil {
		return fmt.Errorf("-definitions: %s", strings.TrimPrefix(err.Error(), "bourse: "))
	}
	return nil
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
	opts := deployment.Options{Broker: broker, AMQP: server}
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
