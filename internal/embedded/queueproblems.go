package embedded

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// takeProblems returns the problems of a queue, and removes them from q. What several shards or an overlay show becomes one problem.
func takeProblems(q *backend.QueueStats, workers *workerNames) (all []model.JobProblem) {
	type identity struct {
		reason, kind string
		worker       workerName
	}
	var listed []identity
	eachPart(q, func(part *backend.QueueStats) {
		for _, p := range part.Problems {
			p.Queue = q.Name
			id := identity{reason: p.Reason, kind: p.Kind}
			if p.Consumer != 0 {
				id.worker = workers.of(part.Name, p.Consumer)
				p.Worker = id.worker.String()
			}
			if q.Shards != nil { // a worker has another consumer in each shard
				id.worker.consumer = 0
			}
			if i := slices.Index(listed, id); i >= 0 {
				all[i] = mergeProblems(all[i], p.JobProblem)
				continue
			}
			listed = append(listed, id)
			all = append(all, p.JobProblem)
		}
		part.Problems = nil
	})
	return all
}

// mergeProblems returns the older of two problems with the same cause, and the sum of their counts.
func mergeProblems(a, b model.JobProblem) model.JobProblem {
	count := a.Count + b.Count
	if b.Age > a.Age {
		a = b
	}
	a.Count = count
	return a
}

// dropProblems removes the problems from q. They quote messages, which not every client may see.
func dropProblems(q *backend.QueueStats) {
	eachPart(q, func(part *backend.QueueStats) { part.Problems = nil })
}

// eachPart calls f for q, its shards and their overlays.
func eachPart(q *backend.QueueStats, f func(*backend.QueueStats)) {
	f(q)
	if q.Overlay != nil {
		f(q.Overlay)
	}
	for i := range q.Shards {
		eachPart(&q.Shards[i], f)
	}
}

// workerName says where a person finds a consumer.
type workerName struct {
	owner    string
	consumer model.ConsumerID
}

func (n workerName) String() string { return fmt.Sprintf("consumer %s of %s", n.consumer, n.owner) }

// workerNames names consumers. It lists the clients and the nodes once, and only if a name is needed.
type workerNames struct {
	broker  *Broker
	listed  bool
	clients []backend.ClientStats
	nodes   []backend.NodeStats
}

func (b *Broker) workerNames() *workerNames { return &workerNames{broker: b} }

// of returns the name of a consumer of a queue or shard.
func (w *workerNames) of(queue string, id model.ConsumerID) workerName {
	if !w.listed {
		w.listed = true
		w.clients = w.broker.servers.Clients()
		w.nodes = w.broker.Replicas.First.Metadata.NodeStats(w.broker.Now())
	}
	if id.OfNode() && id.Session() != w.broker.Mode.NodeSession() {
		return workerName{w.nodeOf(id), id}
	}
	return workerName{cmp.Or(w.clientOf(queue, id), w.broker.servers.Owners.DescribeConsumer(queue, id), thisProcess()), id}
}

func (w *workerNames) nodeOf(id model.ConsumerID) string {
	i := slices.IndexFunc(w.nodes, func(n backend.NodeStats) bool { return n.Session == id.Session() })
	if i < 0 {
		return "a node that has left"
	}
	names := engine.NamesOf(w.broker.clusterReport().Members)
	return "node " + names.Of(w.nodes[i].Node)
}

func (w *workerNames) clientOf(queue string, id model.ConsumerID) string {
	text := id.String()
	for i := range w.clients {
		c := &w.clients[i]
		if slices.ContainsFunc(c.Consumers, func(k backend.ClientConsumer) bool { return k.ID == text && k.Queue == queue }) {
			return fmt.Sprintf("client %s (%s)", cmp.Or(c.Name, c.ID), backend.ProcessName(c.Program, c.Host, c.PID))
		}
	}
	return ""
}

var thisProcess = sync.OnceValue(func() string {
	host, _ := os.Hostname() // without it, the PID is still of use
	program, _ := os.Executable()
	return backend.ProcessName(filepath.Base(program), host, os.Getpid())
})
