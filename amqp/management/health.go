package management

import (
	"cmp"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// report answers a health check, which has failed if problem is not nil. fields are added to the answer.
func (r *request) report(problem error, fields object) error {
	status := http.StatusOK
	fields["status"] = "ok"
	if problem != nil {
		status = http.StatusServiceUnavailable
		fields["status"] = "failed"
		fields["reason"] = r.explain(problem)
	}
	r.write(status, fields)
	return nil
}

// firstProblem returns the first error of check for a virtual host.
func (r *request) firstProblem(check func(*host) error) error {
	for _, v := range r.handler.allHosts() {
		if err := check(v); err != nil && r.handler.server.VHost(v.Name()) == v.VHost { // a reload may just have closed it
			return err
		}
	}
	return nil
}

// testAliveness makes a round trip through a log, which stores no message and needs no queue of its own.
func (r *request) testAliveness() error {
	v, err := r.vhost()
	if err != nil {
		return err
	}
	if !r.user.connectsTo(v.Name()) {
		return forbidden("Access refused.")
	}
	problem := v.ready()
	if problem == nil {
		_, problem = v.Broker().CurrentStats(r.ctx, bourse.ParkingQueue)
	}
	return r.report(problem, object{})
}

// checkLive serves the routes that deployments use as liveness probes. A restart would not help a node that waits for its majority.
func (r *request) checkLive() error {
	return r.report(r.firstProblem(func(v *host) error {
		if health := backend.HealthOf(v.Broker()); !health.Live {
			return errors.New(health.WhyNotReady)
		}
		return nil
	}), object{})
}

func (r *request) checkReady() error { return r.report(r.firstProblem((*host).ready), object{}) }

func (r *request) checkSafeToStop() error {
	return r.report(r.firstProblem(func(v *host) error {
		if health := v.Broker().Health(); !health.SafeToStop {
			return errors.New(health.WhyNotSafe)
		}
		return nil
	}), object{})
}

var errNoListener error = &refusal{reason: "No active listener"} // RabbitMQ's text

func (r *request) connectionLimit() error {
	if r.handler.server.Full() {
		return errors.New("the limit on connections is reached")
	}
	return nil
}

func (r *request) checkConnectionLimit() error { return r.report(r.connectionLimit(), object{}) }

func (r *request) checkServesClients() error {
	problem := cmp.Or(r.firstProblem((*host).ready), r.connectionLimit())
	if problem == nil && len(r.handler.server.Listeners()) == 0 {
		problem = errNoListener
	}
	return r.report(problem, object{})
}

// checkAlarms also reports the other members whose disks are full. Their use of memory is not known here.
func (r *request) checkAlarms() error {
	return r.reportAlarms(func(c *bourse.ClusterStats) (alarms []alarm) {
		for _, m := range c.Members {
			if m.State == engine.MemberDegraded {
				alarms = append(alarms, alarm{Node: nodeName(c.NodeName(m.Node)), Resource: "disk"})
			}
		}
		return alarms
	})
}

func (r *request) checkLocalAlarms() error {
	return r.reportAlarms(func(*bourse.ClusterStats) []alarm { return nil })
}

type alarm struct {
	Node     string `json:"node"`
	Resource string `json:"resource"`
}

// reportAlarms also fails if a broker is not ready, since deployments use these routes as readiness probes.
func (r *request) reportAlarms(ofOthers func(*bourse.ClusterStats) []alarm) error {
	var alarms []alarm
	raise := func(a alarm) {
		if !slices.Contains(alarms, a) {
			alarms = append(alarms, a)
		}
	}
	problem := r.firstProblem(func(v *host) error {
		s, err := v.snapshot(r.ctx)
		if err != nil {
			return err
		}
		if s.Memory.Full {
			raise(alarm{Node: r.handler.nodeName(), Resource: "memory"})
		}
		if s.Storage.DiskFull || s.Storage.DiskLow {
			raise(alarm{Node: r.handler.nodeName(), Resource: "disk"})
		}
		for _, a := range ofOthers(&s.Cluster) {
			raise(a)
		}
		return nil
	})
	if len(alarms) > 0 {
		return r.report(errors.New("there are alarms in effect"), object{"alarms": alarms})
	}
	return r.report(problem, object{})
}

// checkPort knows the ports of the AMQP server, and that of the request.
func (r *request) checkPort() error {
	wanted, err := strconv.Atoi(r.path["port"])
	if err != nil {
		return badRequest("the port is not a number")
	}
	addresses := r.handler.server.Listeners()
	if own, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		addresses = append(addresses, own)
	}
	ports := []int{}
	for _, address := range addresses {
		_, port := hostAndPort(address)
		ports = append(ports, port)
	}
	if slices.Contains(ports, wanted) {
		return r.report(nil, object{"port": wanted})
	}
	return r.report(errNoListener, object{"missing": wanted, "ports": ports})
}

// checkProtocols counts each listener of the server as amqp, since the server cannot tell whether one has TLS.
func (r *request) checkProtocols() error {
	active := []string{"http"}
	if len(r.handler.server.Listeners()) > 0 {
		active = []string{"amqp", "http"}
	}
	var missing []string
	for name := range strings.SplitSeq(strings.ToLower(errtext.Short(r.path["protocols"])), ",") {
		if slices.Contains([]string{"amqp091", "amqp-0-9-1", "amqp0.9.1"}, name) {
			name = "amqp"
		}
		if !slices.Contains(active, name) {
			missing = append(missing, name)
		}
	}
	if missing != nil {
		return r.report(errNoListener, object{"missing": missing, "protocols": active})
	}
	return r.report(nil, object{"protocols": active})
}
