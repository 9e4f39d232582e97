package deploys

// This file has the programs that are deployed.

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

const (
	queue     = "mail"
	mainHost  = "/"
	otherHost = "shop"
)

type program struct {
	name   string
	hosts  []string
	main   func(*instance) error
	beside func(*world) // another process, which outlives the instances; may be nil
}

var (
	readme   = program{name: "readme", hosts: []string{mainHost}, main: runReadme}
	share    = program{name: "share", hosts: []string{mainHost}, main: runShare}
	serve    = program{name: "serve", hosts: []string{mainHost, otherHost}, main: runServe, beside: runWorker}
	programs = []program{readme, share, serve}
)

func (w *world) work(ctx context.Context, b *bourse.Broker, in *instance, host string) error {
	opts := bourse.WorkOptions{Concurrency: w.concurrency, Timeout: time.Minute, WaitForQueue: in == nil}
	return b.Work(ctx, queue, w.handler(in, host), opts)
}

// runReadme is the program of the README.
func runReadme(in *instance) error {
	b, err := bourse.NewBroker(in.ctx, in.options("data"))
	if err != nil {
		return err
	}
	defer func() { _ = b.Close() }()
	in.noteOpen(mainHost, b)
	if err := b.Declare(in.ctx, bourse.JobQueue(queue)); err != nil {
		return err
	}
	return in.w.work(in.ctx, b, in, mainHost)
}

// runShare is two processes that share a directory and both run jobs. The first owns it, and the instance ends with either.
func runShare(in *instance) error { return runSharing(in, true) }

// runSharing is runShare if ownerWorks is set. Otherwise only the second process runs jobs.
func runSharing(in *instance, ownerWorks bool) error {
	opts := in.options(in.w.t.TempDir())
	owner, err := in.share(opts)
	if err != nil {
		return err
	}
	joined, err := in.share(opts)
	if err != nil {
		return errors.Join(err, owner.Close())
	}
	in.noteOpen(mainHost, owner)
	ended := make(chan error)
	for _, b := range []*bourse.Broker{owner, joined} {
		go func() { // It ends with SIGTERM at the latest, and is awaited below.
			err := b.Declare(in.ctx, bourse.JobQueue(queue))
			switch {
			case err != nil:
			case b != owner || ownerWorks:
				err = in.w.work(in.ctx, b, in, mainHost)
			default:
				<-in.ctx.Done()
			}
			ended <- errors.Join(err, b.Close())
		}()
	}
	err = <-ended
	in.stop()
	return errors.Join(err, <-ended)
}

const definitions = `{"vhosts": [{"name": "/"}, {"name": "shop"}], "users": [{"name": "test"}],
	"permissions": [{"user": "test", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]}`

// runServe takes the steps of bourse serve -definitions. The main virtual host has a remote worker. The other has a Work in place of an
// AMQP consumer, whose end does not end the process.
func runServe(in *instance) error {
	opts := in.options(in.w.t.TempDir())
	opts.ScheduleWait = bourse.NoWait
	config, err := deployment.Read(in.ctx, []byte(definitions), deployment.Scope{})
	if err != nil {
		return err
	}
	root, err := in.share(opts)
	if err != nil {
		return err
	}
	defer func() { _ = root.Shutdown(context.Background()) }()
	d, err := deployment.Open(accept.WithSockets(in.ctx, in.sockets), config, root, deployment.Options{Broker: opts, Passwordless: true})
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }()
	if err := in.listen(root, d.RemoteOptions(remote.ServerOptions{})); err != nil {
		return err
	}
	for _, v := range d.VHosts() {
		in.noteOpen(v.Name, v.Broker)
		_ = v.Broker.Declare(in.ctx, bourse.JobQueue(queue)) // serve goes on if it cannot apply its definitions
	}
	in.w.running.Go(func() { _ = in.w.work(in.ctx, d.VHost(otherHost).Broker, in, otherHost) })
	<-in.ctx.Done() // The supervisor is quicker than serve's own check of the liveness.
	return nil
}

// runWorker is a remote worker behind a load balancer, which connects it to an instance that is ready.
func runWorker(w *world) {
	for {
		b, err := w.dial(w.ctx, w.dialReady)
		if err == nil {
			err = errors.Join(w.work(w.ctx, b, nil, mainHost), b.Close())
		}
		if !pause(w.ctx, restartDelay) {
			return
		}
		w.line.note("worker", "has exited, and restarts: %v", err)
	}
}

// dialReady is the load balancer.
func (w *world) dialReady(ctx context.Context, network, address string) (net.Conn, error) {
	ready := w.ready()
	if len(ready) == 0 {
		return nil, errors.New("no instance is ready")
	}
	w.mu.Lock()
	s := ready[len(ready)-1].socket
	w.mu.Unlock()
	return s.dial(ctx, network, address)
}

func (w *world) dial(ctx context.Context, dialer func(context.Context, string, string) (net.Conn, error)) (*bourse.Broker, error) {
	return remote.Dial(ctx, "service:1", remote.Options{Token: remotetest.Token(w.t, "test"), Dialer: dialer})
}

// socket is a listener in memory, whose connections end with their process.
type socket struct {
	pipes *remotetest.Pipes
	life  context.Context
}

func (s *socket) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.pipes.Dial(ctx, network, address)
	if err == nil {
		context.AfterFunc(s.life, func() { _ = conn.Close() })
	}
	return conn, err
}

func (in *instance) listen(b *bourse.Broker, opts remote.ServerOptions) error {
	opts.Secret = remotetest.Secret
	server, err := remote.NewServer(b, opts)
	if err != nil {
		return err
	}
	s := &socket{pipes: remotetest.NewPipes(), life: in.life}
	in.w.running.Go(func() { _ = server.Serve(s.pipes) }) // ends when b closes
	in.w.mu.Lock()
	defer in.w.mu.Unlock()
	in.socket = s
	return nil
}

func (in *instance) share(opts bourse.Options) (*bourse.Broker, error) {
	return remote.Share(accept.WithSockets(in.ctx, in.sockets), opts)
}

// unixSockets has the sockets of an instance's directories, since virtual time stands still while a goroutine waits on a real one.
type unixSockets struct {
	mu    sync.Mutex
	byDir map[string]*remotetest.Pipes
}

type unixPipes struct{ *remotetest.Pipes }

func (unixPipes) Addr() net.Addr { return &net.UnixAddr{Net: "unix"} }

func (s *unixSockets) Listen(dir string) net.Listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byDir[filepath.Base(dir)] = remotetest.NewPipes()
	return unixPipes{s.byDir[filepath.Base(dir)]}
}

func (s *unixSockets) Dial(ctx context.Context, dir string) (net.Conn, error) {
	s.mu.Lock()
	pipes := s.byDir[filepath.Base(dir)]
	s.mu.Unlock()
	if pipes == nil {
		return nil, os.ErrNotExist
	}
	return pipes.Dial(ctx, "unix", dir)
}
