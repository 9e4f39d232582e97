package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/remote"
)

// Served is the broker that Call.Serve serves. Only Broker is required.
type Served struct {
	Broker *bourse.Broker
	Facts  [][2]string // labels and values, which are printed with the addresses
	// Ended is closed once the broker has shut itself down, which is no error.
	Ended <-chan struct{}
	// Failure returns the error of a node that has failed, or nil. It takes the place of the liveness probe, which also fails while a
	// node leaves its cluster.
	Failure func() error
	// BeforeStop runs after a signal and -stop-delay. The broker shuts down even if it fails.
	BeforeStop func() error
	// SetDefinitions gets a text that identifies the file of -definitions, at the start and after each reload.
	SetDefinitions func(digest string)
}

var serveCommand = Command{
	Name:   "serve",
	Args:   "-dir DIR [options]",
	Does:   "runs a broker for other processes, with the web UI, metrics and health probes",
	Flags:  WithVariables(serveDirFlags, ServeFlags, offsiteFlags),
	More:   ServeNotes,
	target: targetNone,
	run:    serve,
}

func serve(c *call) error {
	return c.serve(func(opts bourse.Options) (s Served, err error) {
		if err := refuseNodeDir(opts.Dir); err != nil {
			return s, err
		}
		s.Broker, err = remote.Share(c.ctx, opts)
		return s, err
	})
}

// serve runs a broker until the command is interrupted.
func (c *call) serve(open func(bourse.Options) (Served, error)) error {
	hangups := catchHangups()
	cfg, err := c.serveConfig()
	c.warnOfUnknownVariables() // also after an error, which a misspelled name may have caused
	if err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(c.errs, &slog.HandlerOptions{Level: cfg.logLevel}))
	ls := newListeners(log)
	defer ls.close()
	// Bind the ports first, so that a port that is in use fails the command before it creates a directory or joins a running broker.
	ports, err := cfg.bind(ls)
	if err != nil {
		return err
	}
	var probes probeSite
	if ports.probes != nil {
		ls.startHTTP(&probes, ports.probes)
	}
	c.program.memory.report(log)
	log.Info("opening the directory", "dir", cfg.broker.Dir)
	cfg.broker.Logger = log
	cfg.broker.ScheduleWait = bourse.NoWait // restarting this process is not a deploy of the schedules' program
	hasBucket := cfg.broker.Offsite.Bucket != nil
	served, err := openUnlessStopped(c.ctx, func() (Served, error) { return open(cfg.broker) })
	if err != nil && c.ctx.Err() != nil {
		log.Info("stopped before the directory was open")
		return nil
	} else if err != nil {
		c.noteCorruption(err, hasBucket) // keep no other status, since the caller may treat the error as a normal exit
		return err
	}

	b := served.Broker
	stopAMQP, err := cfg.start(c, &served, ls, ports)
	if err != nil {
		c.noteCorruption(err, hasBucket)
		return errors.Join(err, cfg.definitions.close(), b.Close())
	}
	if ports.web != nil {
		ls.startHTTP(cfg.routes(c.ctx, b, cfg.hasUI), ports.web)
	}
	if ports.probes != nil {
		probes.opened.Store(cfg.routes(c.ctx, b, false))
	}
	stopReloads := cfg.reloads.start(hangups, log)
	err = cfg.management.serve(cfg.amqp, cfg.definitions.deployment, ls)
	if err == nil {
		err = cfg.announce(c, served.Facts, ports)
	}
	if err == nil {
		err = cfg.await(c.ctx, served, ls.ended)
	}

	stopReloads()
	stopAMQP() // its clients need the broker for their last acks
	// The broker stops before the HTTP servers, so that the probes answer until it is closed, and requests that wait for it can end.
	err = errors.Join(err, cfg.definitions.close(), b.Shutdown(context.Background()))
	ls.close()
	cfg.management.close()
	if err == nil {
		log.Info("stopped")
	}
	return err
}

// start opens the virtual hosts of -definitions, and starts the servers of -listen and -amqp.
func (cfg *serveConfig) start(c *call, served *Served, ls *listeners, ports servePorts) (stopAMQP func(), _ error) {
	amqpOptions := cfg.amqp.options(cfg.broker, cfg.definitions.vhostCount())
	if err := cfg.definitions.open(c.ctx, served, cfg.broker, amqpOptions); err != nil {
		return nil, err
	}
	b, opts, d := served.Broker, cfg.server, cfg.definitions.deployment
	if d != nil {
		b = d.Main().Broker
		opts = d.RemoteOptions(opts)
	} else if others, _ := deployment.Directories(cfg.broker.Dir); len(others) > 0 {
		ls.log.Warn("the directory has virtual hosts, which only -definitions serves and backs up", "dirs", pathsOf(others))
	}
	if ports.clients != nil {
		server, err := remote.NewServer(b, opts)
		if err != nil {
			return nil, err
		}
		ls.start(server.Serve, ports.clients) // ends when b closes
	}
	return cfg.amqp.serve(b, amqpOptions, d, ls)
}

// servePorts are the listeners of -listen, -http and -probes. One that is off is nil.
type servePorts struct{ clients, web, probes net.Listener }

func (cfg *serveConfig) bind(ls *listeners) (ports servePorts, err error) {
	ports.clients, err = ls.listen("listen", cfg.listen, nil) // package remote has its own TLS
	if err == nil {
		ports.web, err = ls.listenHTTP("http", cfg.http, cfg.tls)
	}
	if err == nil {
		ports.probes, err = ls.listenHTTP("probes", cfg.probes, nil)
	}
	if err == nil {
		err = cfg.amqp.listen(ls)
	}
	if err == nil {
		err = cfg.management.listen(ls)
	}
	return ports, err
}

// await blocks until the broker has to shut down: after a signal, a server's failure or the broker's own end.
func (cfg *serveConfig) await(running context.Context, s Served, failure <-chan error) error {
	watching, stopWatching := context.WithCancel(running)
	defer stopWatching()
	dead := cfg.watchLiveness(watching, s)
	select {
	case err := <-dead:
		return err
	case err := <-failure:
		if s.Ended == nil || backend.HealthOf(s.Broker).Live {
			return err
		}
		select { // the server has ended only because the broker is closing
		case <-s.Ended:
		case <-dead:
		case <-running.Done():
		}
	case <-s.Ended:
	case <-running.Done():
		cfg.broker.Logger.Info("stopping; a second signal ends the process at once")
		pause(context.Background(), cfg.stopDelay)
		if s.BeforeStop != nil {
			return s.BeforeStop()
		}
	}
	return nil
}

// announce prints the address of each service, or the reason why it is off.
func (cfg *serveConfig) announce(c *call, facts [][2]string, ports servePorts) error {
	tcp, ui := "off, because "+cfg.whyNoListen, "off, because "+cfg.whyNoUI
	metrics, probes := ui, ui
	if ports.clients != nil {
		tcp = ports.clients.Addr().String()
	}
	if ports.web != nil {
		base := "http://" + ports.web.Addr().String()
		if cfg.tls != nil {
			base = "https://" + ports.web.Addr().String()
		}
		metrics = base + "/metrics"
		probes = base + "/health/ready"
		if cfg.hasUI {
			ui = base + "/admin/"
		}
	}
	if ports.probes != nil {
		base := "http://" + ports.probes.Addr().String()
		metrics = base + "/metrics"
		probes = base + "/health/ready"
	}
	t := newTable(c.out)
	t.row("directory:", cfg.broker.Dir)
	if cfg.broker.Offsite.Bucket != nil {
		facts = append(facts, offsiteFact(cfg.broker.Offsite))
	}
	for _, fact := range facts {
		t.row(fact[0]+":", fact[1])
	}
	t.row("clients:", tcp)
	for _, fact := range append(cfg.amqp.facts(), cfg.management.facts()...) {
		t.row(fact[0]+":", fact[1])
	}
	t.row("web UI:", ui)
	t.row("metrics:", metrics)
	t.row("readiness:", probes)
	return t.flush()
}
