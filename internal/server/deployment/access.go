package deployment

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/server/users"
	"github.com/boursemq/bourse/remote"
)

// identify returns the user of an AMQP client.
func (d *Deployment) identify(ctx context.Context, c amqp.Credentials) (*users.User, error) {
	if c.Mechanism != "EXTERNAL" {
		return checkPassword(ctx, d.Users(), c.User, c.Password, c.Peer.String())
	}
	u, err := d.opts.CertLogin.userOf(d.Users(), c.TLS.VerifiedChains[0][0])
	if err != nil {
		return nil, err
	}
	return u, checkPeer(u, c.Peer.String())
}

func (d *Deployment) authenticate(ctx context.Context, c amqp.Credentials) error {
	_, err := d.identify(ctx, c)
	return err
}

func (d *Deployment) login(ctx context.Context, c amqp.Credentials) (amqp.Access, error) {
	u, err := d.identify(ctx, c) // the file may have changed since authenticate
	if err != nil {
		return amqp.Access{}, err
	}
	if d.VHost(c.VHost) == nil {
		return amqp.Access{User: u.Name}, nil // the server says that there is no such virtual host
	}
	return d.access(u.Name, c.VHost)
}

// access returns the AMQP permissions of a user.
func (d *Deployment) access(user, vhost string) (amqp.Access, error) {
	s := d.state.Load()
	u := s.users[user]
	p, connects := u.In(vhost)
	if !connects || s.hosts[vhost] == nil {
		return amqp.Access{}, errors.New("the definitions give the user no permissions in this virtual host")
	}
	return amqp.Access{
		User: user, Configure: d.predicate(user, p.Configure), Write: d.predicate(user, p.Write), Read: d.predicate(user, p.Read),
		Impersonate: u.Has(users.Impersonator),
	}, nil
}

// allows reports whether a pattern of a user matches name. One that takes too long denies.
func (d *Deployment) allows(user string, p users.Pattern, name string) bool {
	allowed, err := p.Allows(name)
	if err != nil {
		d.refusals.Warn("a permission is denied, since its pattern has no answer", "user", user, "name", name, "err", err)
	}
	return allowed
}

func (d *Deployment) predicate(user string, p users.Pattern) func(name string) bool {
	return func(name string) bool { return d.allows(user, p, name) }
}

// ManagementLogin is a management.Options.Login, for a handler behind WithPeer.
func (d *Deployment) ManagementLogin(ctx context.Context, name, password string) (management.User, error) {
	peer, _ := ctx.Value(peerKey{}).(string)
	u, err := checkPassword(ctx, d.Users(), name, password, peer)
	if err != nil {
		return management.User{}, err
	}
	shown := management.User{VHosts: u.VHosts()}
	for _, tag := range u.Tags {
		shown.Tags = append(shown.Tags, string(tag))
	}
	return shown, nil
}

// RemoteOptions returns opts for a server of the main virtual host. The name in a client's token is that of a user.
func (d *Deployment) RemoteOptions(opts remote.ServerOptions) remote.ServerOptions {
	opts.Authorize = d.authorize
	opts.AMQPRules = true
	opts.Backup = d.Backup
	return opts
}

func (d *Deployment) authorize(a remote.Access) bool {
	s := d.state.Load()
	u := s.users[a.Client]
	p, connects := u.In(s.scope.VHost)
	name := cmp.Or(a.Queue, a.Exchange, a.Schedule)
	switch a.Action {
	case remote.Connect:
		return connects
	case remote.Publish:
		return d.allows(a.Client, p.Write, cmp.Or(a.Exchange, "amq.default"))
	case remote.Bind:
		return d.allows(a.Client, p.Write, name)
	case remote.Consume:
		return d.allows(a.Client, p.Read, name)
	case remote.Configure:
		return d.allows(a.Client, p.Configure, name)
	case remote.Impersonate:
		return connects && u.Has(users.Impersonator)
	case remote.Administer: // a backup has the messages of every virtual host
		for vhost := range s.hosts {
			if !u.Administers(vhost) {
				return false
			}
		}
		return true
	}
	return false
}
