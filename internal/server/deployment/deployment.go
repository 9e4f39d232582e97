package deployment

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/internal/server/users"
)

// Options configure a Deployment.
type Options struct {
	// Broker has the options with which the broker of Open was opened. The other virtual hosts get them too.
	Broker bourse.Options
	// AMQP configures the server, apart from its logins and virtual hosts.
	AMQP amqp.Options
	// CertLogin applies to the mechanism EXTERNAL.
	CertLogin CertLogin
	// Passwordless says that a user can log in without a password, by a certificate or a token.
	Passwordless bool
	// LoginOptional says that the server is of use without a user, so that having none is no problem.
	LoginOptional bool
	// Loaded, if not nil, gets each file that has been put in use.
	Loaded func(*Config)
}

// Deployment serves a definitions file. Its methods are safe for concurrent use, except that reloads and Close must not overlap with each
// other or themselves.
type Deployment struct {
	// These fields do not change after Open.
	opts     Options
	log      *slog.Logger
	refusals *accept.Refusals
	root     *bourse.Broker
	server   *amqp.Server
	listener amqpdefs.Listener
	memory   *admit.Pool
	unlist   func() // see listNoLogin

	state atomic.Pointer[state]

	// These fields are owned by Reload and Close.
	applier    *applier
	rootPooled bool
}

// state is a file with the brokers of its virtual hosts. It is immutable.
type state struct {
	*Config
	hosts map[string]*VHost
}

// Open starts to serve a file. root is the broker of "/", or in a cluster that of the one virtual host, and stays the caller's. In a
// single process the topology exists when Open returns. In a cluster it follows when there is a quorum.
func Open(ctx context.Context, c *Config, root *bourse.Broker, opts Options) (*Deployment, error) {
	d := &Deployment{opts: opts, log: cmp.Or(opts.Broker.Logger, slog.Default()), root: root}
	d.refusals = accept.NewRefusals(d.log)
	d.memory = admit.NewPool(d.memoryLimit())
	opts.AMQP.Authenticate = d.authenticate
	opts.AMQP.Login = d.login
	var err error
	d.server, err = amqp.NewServer(root, opts.AMQP)
	if err != nil {
		return nil, err
	}
	d.listener = amqpdefs.ListenerOf(d.server)
	d.listener.AcceptSubjects()
	d.listener.Remove(amqpdefs.DefaultVHost)
	name := amqpdefs.DefaultVHost
	if c.scope.Cluster {
		name = c.scope.VHost
	}
	d.state.Store(&state{Config: &Config{scope: c.scope}, hosts: map[string]*VHost{name: d.newVHost(name, root)}})
	if err := d.switchTo(ctx, c, everything); err != nil {
		return nil, err
	}
	d.unlist = d.listNoLogin(root)
	return d, nil
}

// extent says how much of a file is applied.
type extent int

const (
	onlyChanges extent = iota
	everything
)

// Reload replaces the file, and applies what has changed in it. After an error nothing has changed. It deletes no data: queues, bindings
// and virtual hosts that the new file lacks stay on the disk.
func (d *Deployment) Reload(ctx context.Context, text []byte) error {
	return d.reload(ctx, text, onlyChanges)
}

// ReloadAll is like Reload, but applies the whole file as Open does, and so creates what clients have deleted.
func (d *Deployment) ReloadAll(ctx context.Context, text []byte) error {
	return d.reload(ctx, text, everything)
}

func (d *Deployment) reload(ctx context.Context, text []byte, apply extent) error {
	before := d.state.Load()
	c, err := Read(ctx, text, before.scope)
	if err != nil {
		return err
	}
	c, err = c.WithLogins(before.logins)
	if err != nil {
		return err
	}
	// What is declared already may leave no room for the file's queues. A cluster could tell only with a quorum.
	for _, name := range c.names() {
		if v := before.hosts[name]; v != nil && !c.scope.Cluster {
			var since *amqpdefs.VHost
			if apply == onlyChanges {
				since = v.declared.Load()
			}
			if err := d.listener.Check(ctx, c.vhosts[name], since, v.Broker); errors.Is(err, bourse.ErrTooMany) {
				return inVHost(name, err)
			}
		}
	}
	return d.switchTo(ctx, c, apply)
}

func (d *Deployment) switchTo(ctx context.Context, c *Config, apply extent) error {
	before := d.state.Load()
	next, err := d.openVHosts(ctx, c, before)
	if err != nil {
		return err
	}
	d.applier.stop()
	for name, v := range next.hosts {
		d.listener.Define(c.vhosts[name], v.Broker)
		if apply == everything {
			v.declared.Store(nil)
			v.enforced = nil
		}
	}
	d.state.Store(next)
	d.server.Reauthorize(d.access)
	for name, v := range before.hosts {
		if next.hosts[name] == nil {
			d.listener.Remove(name)
			if err := v.close(); err != nil {
				d.log.Error("cannot close a virtual host", "vhost", name, "err", err)
			}
		}
	}
	d.report(next)
	if d.opts.Loaded != nil {
		d.opts.Loaded(c)
	}
	d.applier = d.startApplier(next)
	if !c.scope.Cluster {
		d.applier.awaitFirstPass(ctx)
	}
	return nil
}

// openVHosts returns the state for c, with the brokers of before and new ones. After an error it has closed the new ones.
func (d *Deployment) openVHosts(ctx context.Context, c *Config, before *state) (*state, error) {
	next := &state{Config: c, hosts: map[string]*VHost{}}
	var opened []*VHost
	for _, name := range c.names() {
		v := before.hosts[name]
		if v == nil {
			var err error
			v, err = d.openVHost(ctx, name, len(c.vhosts))
			if err != nil {
				return nil, errors.Join(err, closeAll(opened))
			}
			opened = append(opened, v)
		}
		next.hosts[name] = v
	}
	if len(opened) > 0 && !d.rootPooled {
		d.rootPooled = true
		d.shareMemory(next.hosts[amqpdefs.DefaultVHost])
	}
	return next, nil
}

// report logs a file that has just been put in use.
func (d *Deployment) report(s *state) {
	d.log.Info("using the definitions", "digest", s.Digest, "vhosts", len(s.hosts), "users", len(s.users))
	logAll(d.log, slog.LevelWarn, "a part of the definitions is not honoured", s.notes)
	logAll(d.log, slog.LevelWarn, "a temporary queue of the definitions keeps its backlog on disk, also if no consumer comes; "+
		"if none will, remove it from the file and delete it", s.temporaryQueues())
	d.warnIfNoLogin()
	if s.scope.Cluster {
		return
	}
	served := map[string]bool{}
	for name := range s.hosts {
		served[DirOf(d.opts.Broker.Dir, name)] = true
	}
	found, err := Directories(d.opts.Broker.Dir)
	if err != nil {
		d.log.Warn("cannot look for virtual hosts that the definitions lack", "err", err)
	}
	for _, dir := range found {
		if !served[dir.Path] {
			d.log.Warn("a virtual host is not in the definitions; its data is kept, but not served", "vhost", dir.VHost, "dir", dir.Path)
		}
	}
}

// Close closes the brokers that the deployment has opened. Shut its AMQP server down first.
func (d *Deployment) Close() error {
	d.applier.stop()
	d.unlist()
	return closeAll(slices.DeleteFunc(d.VHosts(), func(v *VHost) bool { return v.Broker == d.root }))
}

func closeAll(hosts []*VHost) error {
	errs := make([]error, len(hosts))
	var closing sync.WaitGroup
	for i, v := range hosts {
		closing.Go(func() { errs[i] = v.close() }) // ends with the broker; awaited below
	}
	closing.Wait()
	return errors.Join(errs...)
}

// AMQP returns the server of all virtual hosts. The caller gives it listeners, and shuts it down.
func (d *Deployment) AMQP() *amqp.Server { return d.server }

// Config returns the file that is in use.
func (d *Deployment) Config() *Config { return d.state.Load().Config }

// Users returns the users of the file that is in use, and the logins beside it.
func (d *Deployment) Users() users.List { return d.state.Load().users }

// VHost returns a virtual host, or nil if it is not served.
func (d *Deployment) VHost(name string) *VHost { return d.state.Load().hosts[name] }

// Main returns the main virtual host, which no reload can remove or replace.
func (d *Deployment) Main() *VHost { return d.VHost(d.Config().MainVHost()) }

// VHosts returns the virtual hosts that are served, sorted by name.
func (d *Deployment) VHosts() []*VHost {
	return slices.SortedFunc(maps.Values(d.state.Load().hosts), func(a, b *VHost) int { return cmp.Compare(a.Name, b.Name) })
}
