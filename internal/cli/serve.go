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
	"github.com/boursemq/bourse/remote"
)

// httpStopTimeout is how long HTTP requests may take to finish once the broker is closed.
const httpStopTimeout = 5 * time.Second

// Served is the broker that Call.Serve serves. Only Broker is required.
type Served struct {
	Broker *bourse.Broker
	Facts  [][2]string // labels and values, which are printed with the addresses
	// Ended is closed once the broker has shut itself down, which is no error.
	Ended <-chan struct{}
	// BeforeStop runs after a signal and -stop-delay. The broker shuts down even if it fails.
	BeforeStop func() error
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
	cfg, err := c.serveConfig()
	if err != nil {
		return err
	}
	// Bind the ports first, so that a port that is in use fails the command before it creates a directory or joins a running broker.
	var clients, web net.Listener
	if cfg.listen != nil {
		clients, err = net.ListenTCP("tcp", cfg.listen)
		if err != nil {
			return fmt.Errorf("%w; choose another address with -listen", err)
		}
		defer func() { _ = clients.Close() }() // its server may have closed it
	}
	if cfg.http != nil {
		web, err = net.ListenTCP("tcp", cfg.http)
		if err != nil {
			return fmt.Errorf("%w; choose another address with -http", err)
		}
		defer func() { _ = web.Close() }() // its server may have closed it
	}
	if err := cfg.amqp.listen(); err != nil {
		return err
	}
	defer cfg.amqp.close()
	log := slog.New(slog.NewTextHandler(c.errs, &slog.HandlerOptions{Level: cfg.logLevel}))
	log.Info("opening the directory", "dir", cfg.broker.Dir)
	cfg.broker.Logger = log
	cfg.broker.ScheduleWait = bourse.NoWait // restarting this process is not a deploy of the schedules' program
	served, err := open(cfg.broker)
	if err != nil && c.ctx.Err() != nil {
		log.Info("stopped before the directory was open")
		return nil
	} else if err != nil {
		if statusOf(err) == exitCorrupt { // keep no other status, since the caller may treat the error as a normal exit
			c.status = exitCorrupt
		}
		return err
	}

	b, failure := served.Broker, make(chan error, 3) // each server sends once
	if clients != nil {
		server, err := remote.NewServer(b, cfg.server)
		if err != nil {
			return errors.Join(err, b.Close())
		}
		go func() { failure <- server.Serve(clients) }() // ends when b closes, which waits for it
	}
	stopAMQP, err := cfg.amqp.serve(b, log, failure)
	if err != nil {
		return errors.Join(err, b.Close())
	}
	site := newHTTPServer(log)
	if web != nil {
		l := web
		site.Handler = routes(c.ctx, b, cfg.amqp.server, cfg.login)
		if cfg.tls != nil {
			l = tls.NewListener(web, cfg.tls)
		}
		go func() { failure <- site.Serve(l) }() // ends with site.Shutdown, which waits for it
	}
	err = cfg.announce(c, served.Facts, clients, web)
	if err == nil {
		err = cfg.await(c.ctx, served, failure)
	}

	stopAMQP() // its clients need the broker for their last acks
	// The broker stops before the HTTP server, so that the probes answer until it is closed, and requests that wait for it can end.
	err = errors.Join(err, b.Shutdown(context.Background()))
	ctx, cancel := context.WithTimeout(context.Background(), httpStopTimeout)
	defer cancel()
	if site.Shutdown(ctx) != nil {
		_ = site.Close() // these requests can change nothing any more
	}
	if err == nil {
		log.Info("stopped")
	}
	return err
}

// await blocks until the broker has to shut down: after a signal, a server's failure or the broker's own end.
func (cfg *serveConfig) await(running context.Context, s Served, failure <-chan error) error {
	select {
	case err := <-failure:
		if s.Ended == nil || s.Broker.Health().Live {
			return err
		}
		<-s.Ended // the server has ended only because the broker is closing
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
func (cfg *serveConfig) announce(c *call, facts [][2]string, clients, web net.Listener) error {
	tcp, ui := "off, because "+cfg.whyNoListen, "off, because "+cfg.whyNoUI
	metrics, probes := ui, ui
	if clients != nil {
		tcp = clients.Addr().String()
	}
	if web != nil {
		base := "http://" + web.Addr().String()
		if cfg.tls != nil {
			base = "https://" + web.Addr().String()
		}
		metrics = base + "/metrics"
		probes = base + "/health/ready"
		if cfg.login != "" {
			ui = base + "/admin/"
		}
	}
	t := newTable(c.out)
	t.row("directory:", cfg.broker.Dir)
	for _, fact := range facts {
		t.row(fact[0]+":", fact[1])
	}
	t.row("clients:", tcp)
	if cfg.amqp.listener != nil {
		t.row("AMQP:", cfg.amqp.url())
	}
	t.row("web UI:", ui)
	t.row("metrics:", metrics)
	t.row("readiness:", probes)
	return t.flush()
}
