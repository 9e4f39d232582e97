package management

import (
	"net/http"
	"slices"

	"github.com/boursemq/bourse/amqp/internal/view"
	"github.com/boursemq/bourse/internal/server/users"
)

// User is what Options.Login knows about a user.
type User struct {
	// Tags mean what they do in RabbitMQ. A user without one of these four is refused:
	//
	//   - "management" and "policymaker" see the queues, exchanges and bindings of VHosts, and the user's own connections.
	//   - "monitoring" also sees all connections, and the totals of all virtual hosts.
	//   - "administrator" sees everything.
	Tags []string
	// VHosts are the virtual hosts to which the user may connect.
	VHosts []string
}

// account is a user who has logged in.
type account struct {
	User
	name                   string
	monitor, administrator bool
}

func (r *request) logIn() error {
	h := r.handler
	name, password, _ := r.BasicAuth()
	refused := &refusal{http.StatusUnauthorized, "not_authorized", "Not_Authorized"}
	if password == "" {
		r.w.Header().Set("WWW-Authenticate", `Basic realm="bourse", charset="UTF-8"`)
		return refused
	}
	u, err := r.callLogin(name, password)
	switch {
	case err == nil:
	case r.ctx.Err() != nil:
		return r.ctx.Err()
	default:
		h.refusals.Warn("a login to the management API was refused", "user", name, "peer", r.RemoteAddr, "err", err)
		return refused
	}
	var roles users.User
	for _, tag := range u.Tags {
		roles.Tags = append(roles.Tags, users.Tag(tag))
	}
	if !roles.MayManage() {
		h.refusals.Warn("a user of the management API lacks the tag management", "user", name, "peer", r.RemoteAddr)
		return forbidden("Not management user")
	}
	r.user = account{User: u, name: name, monitor: roles.MayMonitor(), administrator: roles.Has(users.Administrator)}
	return nil
}

func (r *request) callLogin(name, password string) (u User, err error) {
	if err := r.handler.logins.acquire(r.ctx); err != nil {
		return User{}, err
	}
	defer r.handler.logins.release()
	err = r.handler.guesses.Try(r.RemoteAddr, name, password, func() (err error) {
		u, err = r.handler.opts.Login(r.ctx, name, password)
		return err
	})
	return u, err
}

// forbidden has RabbitMQ's status and spelling, which differs from that for a wrong password.
func forbidden(reason string) error {
	return &refusal{http.StatusUnauthorized, "not_authorised", reason}
}

var errOtherVHost = forbidden("User not authorised to access virtual host")

func (a *account) connectsTo(vhost string) bool { return slices.Contains(a.VHosts, vhost) }

// seesTopology reports whether the user may see the queues, exchanges and bindings of a virtual host.
func (a *account) seesTopology(vhost string) bool { return a.administrator || a.connectsTo(vhost) }

// seesTotals reports whether the user may see a virtual host with its totals.
func (a *account) seesTotals(vhost string) bool { return a.monitor || a.connectsTo(vhost) }

func (a *account) seesConnection(c *view.Connection) bool { return a.monitor || c.User == a.name }

// vhost returns the virtual host in the path, if the user may see its topology.
func (r *request) vhost() (*host, error) {
	v := r.handler.server.VHost(r.path["vhost"])
	switch {
	case v == nil:
		return nil, errNotFound
	case !r.user.seesTopology(v.Name()):
		return nil, errOtherVHost
	}
	return r.handler.hostOf(v), nil
}

// scope returns the virtual host in the path, or else all whose topology the user may see.
func (r *request) scope() ([]*host, error) {
	if r.path["vhost"] == "" {
		return r.handler.hostsWith(r.user.seesTopology), nil
	}
	v, err := r.vhost()
	return []*host{v}, err
}

func (r *request) whoami() error {
	return r.answer(object{"name": r.user.name, "tags": r.user.Tags, "is_internal_user": true})
}
