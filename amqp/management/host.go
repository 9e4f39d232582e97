package management

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/view"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// host reads the state of one virtual host. It is safe for concurrent use.
type host struct {
	view.VHost
	clock      *clock.Keeper
	statistics *cache[*snapshot]
	topology   *cache[*topology]
	history    history
}

func (h *Handler) hostOf(v view.VHost) *host {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hosts[v] == nil {
		added := &host{VHost: v, clock: h.clock}
		added.statistics = newCache(h.clock, added.readSnapshot)
		added.topology = newCache(h.clock, added.readTopology)
		h.hosts[v] = added
	}
	return h.hosts[v]
}

// hostsWith returns the virtual hosts with a wanted name, sorted by name.
func (h *Handler) hostsWith(wanted func(name string) bool) (all []*host) {
	for _, v := range h.server.VHosts() {
		if wanted(v.Name()) {
			all = append(all, h.hostOf(v))
		}
	}
	return all
}

func (h *Handler) allHosts() []*host { return h.hostsWith(func(string) bool { return true }) }

// forgetRemoved frees the state of the virtual hosts that the server no longer has.
func (h *Handler) forgetRemoved() {
	served := map[view.VHost]bool{}
	for _, v := range h.server.VHosts() {
		served[v] = true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.hosts, func(v view.VHost, _ *host) bool { return !served[v] })
}

// ready returns an error if the broker may show less than there is, as on a node that has just started or has no majority.
func (v *host) ready() error {
	switch health := v.Broker().Health(); {
	case !health.Ready:
		return fmt.Errorf("not ready: %s", health.WhyNotReady)
	case v.Starting():
		return errors.New("not ready: the definitions are not applied yet")
	}
	return nil
}

// isInternal reports whether a queue is the broker's own.
func isInternal(queue string) bool {
	return strings.HasPrefix(queue, "bourse.") || strings.HasPrefix(queue, "amq.rabbitmq.reply-to.")
}

// snapshot holds the statistics of a broker that was ready. It is immutable.
type snapshot struct {
	bourse.Stats
	at  time.Duration            // by the monotonic clock
	ids map[string]model.QueueID // they tell a queue from an earlier one of the same name

	redelivered []uint64 // for each of Queues
}

func (v *host) readSnapshot(ctx context.Context) (*snapshot, int, error) {
	if err := v.ready(); err != nil {
		return nil, 0, err
	}
	t, err := v.backend().Topology(ctx)
	if err != nil {
		return nil, 0, err
	}
	s := &snapshot{ids: map[string]model.QueueID{}}
	for def := range t.AllNamed {
		s.ids[def.Name] = def.ID
	}
	stats, err := v.backend().Stats(ctx)
	if err != nil {
		return nil, 0, err
	}
	s.Stats, _ = backend.PartsOf(v.Broker()).PublicStats(&stats).(bourse.Stats)
	for i := range stats.Queues {
		s.redelivered = append(s.redelivered, stats.Queues[i].AllRedelivered())
	}
	s.at = monotonic(v.clock)
	return s, len(s.Queues), v.ready()
}

func (v *host) backend() backend.Backend { return backend.PartsOf(v.Broker()).Backend }

// snapshot returns recent statistics of all queues.
func (v *host) snapshot(ctx context.Context) (*snapshot, error) {
	if err := v.ready(); err != nil { // the cache may be from before
		return nil, err
	}
	return v.statistics.get(ctx)
}

// queue is a queue with its figures.
type queue struct {
	*bourse.QueueStats
	host  *host
	id    model.QueueID
	at    time.Duration // when the figures were read
	down  bool          // the figures are not known, or the queue takes no calls
	rates rates

	redelivered uint64
}

func isDown(q *bourse.QueueStats, stopped []string) bool {
	_, isStopped := slices.BinarySearch(stopped, q.Name)
	return q.Stale || isStopped
}

// queues returns the queues of users, and the parking queue unless that is empty. They are sorted by name, and lack their rates.
func (v *host) queues(ctx context.Context) ([]queue, error) {
	s, err := v.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]queue, 0, len(s.Queues))
	for i := range s.Queues {
		if q := &s.Queues[i]; !isInternal(q.Name) || q.Name == bourse.ParkingQueue && q.Ready+q.Unacked > 0 {
			down := isDown(q, s.Cluster.Stopped)
			all = append(all, queue{QueueStats: q, host: v, id: s.ids[q.Name], at: s.at, down: down, redelivered: s.redelivered[i]})
		}
	}
	return all, nil
}

// queue returns any queue without its rates. It neither costs more on a large broker, nor waits for the nodes of other queues.
func (v *host) queue(ctx context.Context, name string) (queue, error) {
	if err := v.ready(); err != nil {
		return queue{}, err
	}
	t, err := v.backend().Topology(ctx)
	if err != nil {
		return queue{}, err
	}
	def, _ := t.Named(name)
	if def.IsShard() { // the samples have only whole queues
		return queue{}, errNotFound
	}
	stats, err := v.Broker().QueueStatsContext(ctx, name)
	if err != nil {
		return queue{}, err
	}
	details, err := v.backend().QueueStats(ctx, name) // the public statistics lack the redeliveries
	if err != nil {
		return queue{}, err
	}
	redelivered := min(details.AllRedelivered(), stats.Delivered)
	down := isDown(&stats, v.history.latest().stopped)
	return queue{QueueStats: &stats, host: v, id: def.ID, at: monotonic(v.clock), down: down, redelivered: redelivered}, v.ready()
}
