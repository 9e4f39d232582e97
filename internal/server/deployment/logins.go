package deployment

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/server/users"
)

// WithLogins returns c with further users, in place of those of an earlier call. They have all permissions in the main virtual host, and
// see no other.
func (c *Config) WithLogins(passwords map[string]string) (*Config, error) {
	next := *c
	next.logins = passwords
	next.users = maps.Clone(c.fileUsers)
	all := users.Pattern{All: true}
	for _, name := range slices.Sorted(maps.Keys(passwords)) {
		if c.userNames[name] { // Even if the file has only its permissions, since those would not restrict it.
			return nil, fmt.Errorf("the user %.255q is in both -definitions and the AMQP logins; remove it from one, or rename it", name)
		}
		next.users[name] = &users.User{
			Name: name, Password: users.NewPassword(passwords[name]), HasPassword: true, Tags: []users.Tag{users.Management},
			Permissions: map[string]users.Permissions{c.scope.VHost: {Configure: all, Write: all, Read: all}},
		}
	}
	return &next, nil
}

// ReloadLogins replaces the users of Config.WithLogins, and closes the connections of those that are gone. After an error nothing has
// changed.
func (d *Deployment) ReloadLogins(passwords map[string]string) error {
	before := d.state.Load()
	c, err := before.WithLogins(passwords)
	if err != nil {
		return err
	}
	d.state.Store(&state{Config: c, hosts: before.hosts})
	d.server.Reauthorize(d.access)
	d.warnIfNoLogin()
	return nil
}

// checkPassword returns the user with that name and password. peer is the client's address.
func checkPassword(ctx context.Context, all users.List, name, password, peer string) (*users.User, error) {
	u := all.Login(ctx, name, password)
	if name == users.Guest && all[name] == nil {
		return nil, errors.New("there is no user guest, unless the definitions have it and -amqp-guest is local or any")
	}
	if u == nil {
		return nil, errors.New("unknown user or wrong password")
	}
	if err := checkPeer(u, peer); err != nil {
		return nil, err
	}
	return u, nil
}

// checkPeer confines a user to loopback. A peer that is unknown is not local.
func checkPeer(u *users.User, peer string) error {
	if address, err := netip.ParseAddrPort(peer); u.LocalOnly && (err != nil || !address.Addr().IsLoopback()) {
		return errors.New("with -amqp-guest local, guest may connect only from a loopback address")
	}
	return nil
}

// peerOf returns the address of the client. Behind a proxy on this machine every client would seem local, so it returns "" for a request
// that a proxy has marked.
func peerOf(r *http.Request) string {
	for _, header := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header.Get(header) != "" {
			return ""
		}
	}
	return r.RemoteAddr
}

type peerKey struct{}

// WithPeer tells the ManagementLogin behind api where each request comes from.
func WithPeer(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		api.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), peerKey{}, peerOf(r))))
	})
}

// admitsNobody reports whether no user has both a virtual host that is served and a way to log in.
func (d *Deployment) admitsNobody() bool {
	s := d.state.Load()
	for _, u := range s.users {
		if u.Password.Algorithm == "" && !d.opts.Passwordless {
			continue
		}
		for vhost := range u.Permissions {
			if s.vhosts[vhost] != nil {
				return false
			}
		}
	}
	return !d.opts.LoginOptional
}

func (d *Deployment) warnIfNoLogin() {
	if d.admitsNobody() {
		d.log.Error("nobody can log in, since no user has both a password and permissions", "cure", amqpdefs.NoLoginCure)
	}
}

// listNoLogin makes that a problem of a broker, whenever it is so.
func (d *Deployment) listNoLogin(b *bourse.Broker) (unlist func()) {
	list := func() []model.JobProblem {
		if !d.admitsNobody() {
			return nil
		}
		return []model.JobProblem{{Reason: model.ProblemNoLogin, Count: 1}}
	}
	// Each node of a cluster has its own users, so the problem is not passed on.
	return backend.PartsOf(b).JobHealth.AddSource(jobhealth.Source{List: list, Peers: true})
}
