package admin

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// View is what one user may see and do through a Handler; see WithView. The zero value restricts nothing. Every view includes the
// declarations and the statistics of the broker, except those of single message groups.
type View struct {
	// ReadOnly is like Options.ReadOnly.
	ReadOnly bool
	// Reads, if not nil, reports whether the user may see the messages, jobs and groups of a queue. Flows, delay queues and the
	// messages of schedules can concern any queue, so they are then hidden. It implies ReadOnly, since a change could move messages to a
	// queue that the user reads. A message in bourse.ParkingQueue is also hidden unless Reads accepts the queue in which it died.
	Reads func(queue string) bool
	// User, if not empty, limits the lists of AMQP connections and of clients to those with this user name.
	User string
	// VHosts are the virtual hosts between which the web UI lets the user switch, if each has a Handler.
	VHosts []VHostLink
}

// VHostLink leads to the Handler of a virtual host.
type VHostLink struct {
	Name string `json:"name"`
	URL  string `json:"url,omitempty"` // relative to the web UI of this handler; empty for this handler's own virtual host
}

type viewKey struct{}

// WithView returns a copy of r that a Handler serves within v. What v does not allow gets status 403.
//
// The copy counts as logged in, even if Options.Password is set. So call WithView only after your middleware has authenticated the user.
func WithView(r *http.Request, v View) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), viewKey{}, v))
}

func hasView(r *http.Request) bool { return r.Context().Value(viewKey{}) != nil }

func viewOf(r *http.Request) View {
	v, _ := r.Context().Value(viewKey{}).(View)
	return v
}

func (s *server) readOnly(r *http.Request) bool {
	v := viewOf(r)
	return s.opts.ReadOnly || v.ReadOnly || v.Reads != nil
}

func (v View) reads(queue string) bool {
	return v.Reads == nil || !isDelayQueue(queue) && v.Reads(model.DeclaredName(queue))
}

func isDelayQueue(name string) bool { return strings.HasPrefix(name, bourse.DelayQueueName("")) }

// restrict returns the context for the calls of a request. Its searches skip the queues that v hides, and their parked messages.
func (v View) restrict(ctx context.Context) context.Context {
	if v.Reads == nil {
		return ctx
	}
	return backend.OnlyIn(ctx, v.reads)
}

func (v View) sees(user string) bool { return v.User == "" || v.User == user }

// routesWithoutMessages lists what View.Reads does not restrict. A route that is not listed is assumed to reveal messages.
var routesWithoutMessages = []string{
	"overview", "cluster", "health/live", "health/ready", "health/safe-to-stop", "openapi.json", "clients", "amqp-connections",
	"definitions", "exchanges", "exchanges/{name}", "bindings", "schedules", "queues", "queues/{name}",
}

// check refuses a request that would reveal messages which v hides.
func (v View) check(to *route, r *request) error {
	switch {
	case v.Reads == nil, slices.Contains(routesWithoutMessages, to.path):
	case to.path == jobSearchPath, to.path == "job-records/{job}": // They check each queue that they read; see restrict.
	case !strings.HasPrefix(to.path, "queues/{name}/"), to.path == "queues/{name}/flows", isDelayQueue(r.name):
		return apierror.New("denied", "this needs the permission to read all queues")
	case !v.reads(r.name):
		return apierror.New("denied", "this needs the permission to read queue %.255q", r.name)
	}
	return nil
}

// amqpConnections returns the connections that the user of r may see.
func (s *server) amqpConnections(r *request) []amqp.Connection {
	if s.opts.AMQP == nil {
		return nil
	}
	v := viewOf(r.Request)
	return slices.DeleteFunc(slices.Clone(s.opts.AMQP.Connections()), func(c amqp.Connection) bool { return !v.sees(c.User) })
}
