//go:build linux

package faults

// What nodes cost when they are idle, and for each message. The kernel counts their CPU time and the bytes that they write and send.

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// procValue returns a number from a file about a process: the field behind a label, after skipping some.
func procValue(m *member, file, label string, skip int) float64 {
	return numberIn(fmt.Sprintf("/proc/%d/%s", m.realProcess().PID(), file), label, skip)
}

func numberIn(path, label string, skip int) float64 {
	text, err := os.ReadFile(path)
	must(err)
	_, rest, _ := strings.Cut(string(text), label)
	value, err := strconv.ParseFloat(strings.Fields(rest)[skip], 64)
	must(err)
	return value
}

// The resources of a node: CPU in seconds, and bytes.
const (
	cpuResource     = "CPU"
	logResource     = "log"
	networkResource = "network"
)

// usage returns by resource what each node has used so far.
func (r *run) usage() map[string][]float64 {
	const ticksPerSecond = 100
	used := map[string][]float64{}
	for _, m := range r.members {
		used[cpuResource] = append(used[cpuResource], (procValue(m, "stat", ") ", 11)+procValue(m, "stat", ") ", 12))/ticksPerSecond)
		used[logResource] = append(used[logResource], float64(r.status(m).Inside.LogBytes))
		used[networkResource] = append(used[networkResource], procValue(m, "net/dev", "eth0:", 8))
	}
	return used
}

// deviceBytes returns how much the block device of the nodes has written, with partial pages, preallocation and the file system's journal.
func (r *run) deviceBytes() float64 {
	var dir unix.Stat_t
	unix.Sync()
	must(unix.Stat(r.Data, &dir))
	return 512 * numberIn(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(dir.Dev), unix.Minor(dir.Dev)), "", 6)
}

// spent returns what each node has used during a phase.
func (r *run) spent(phase func()) (used map[string][]float64, seconds float64) {
	before, began := r.usage(), time.Now()
	phase()
	used = r.usage()
	for resource, each := range before {
		for i := range each {
			used[resource][i] -= each[i]
		}
	}
	return used, time.Since(began).Seconds()
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}

// meanMiB returns the mean of a size in the status files of the nodes.
func (r *run) meanMiB(label string) (mean float64) {
	for _, m := range r.members {
		mean += procValue(m, "status", label, 0) / 1024 / float64(len(r.members))
	}
	return mean
}

// measureIdle notes what three nodes take that have a subscription to each of Size queues, and no messages.
func (r *run) measureIdle() {
	r.beginMeasuring(3)
	for _, m := range r.members {
		r.ask(m, app.DeclareNumbered, r.Size)
		for queue := range r.Size {
			r.succeed(m, app.Order{Verb: app.Consume, Queue: fmt.Sprint(queue)})
		}
	}
	used, seconds := r.spent(func() { r.wait(r.Duration) })
	r.notef("%d queues: %.0f %% of a core for all nodes, %.0f MiB a node", r.Size, 100*sum(used[cpuResource])/seconds, r.meanMiB("VmRSS:"))
	r.kill(r.members...)
}

// The load of measureScale, which is the same for every size of the cluster.
const (
	scaleQueues = 60
	scaleRate   = 6000 // messages a second
	scaleBatch  = 50
)

// measureScale reports the figures of a cluster of Size nodes. Each queue has one publisher, and one consumer on another node.
func (r *run) measureScale() {
	r.beginMeasuring(r.Size)
	r.ask(r.members[0], app.DeclareNumbered, scaleQueues)
	for queue := range scaleQueues {
		r.succeed(r.members[(queue+1)%r.Size], app.Order{Verb: app.Consume, Queue: fmt.Sprint(queue)})
	}
	r.wait(15 * time.Second) // until the leaders are balanced
	r.awaitNoMoves()
	const interval = time.Second * scaleQueues * scaleBatch / scaleRate
	batches := int(r.Duration / interval)
	messages := float64(batches * scaleBatch * scaleQueues)
	figures := r.outcome.Figures

	device := r.deviceBytes()
	idle, idleFor := r.spent(func() { r.wait(r.Duration) })
	idleDevice := r.deviceBytes() - device
	figures["idle node, MiB"] = r.meanMiB("RssAnon:")
	busy, busyFor := r.spent(func() { r.publishEverywhere(batches, interval) })
	device = r.deviceBytes() - device - idleDevice - idleDevice*busyFor/idleFor
	for queue := range scaleQueues {
		r.awaitCount(r.members[0], fmt.Sprint(queue), 0)
	}
	if busyFor > 1.2*r.Duration.Seconds() {
		r.missf("%d nodes took %.0f s for the load, so this machine is too slow for it", r.Size, busyFor)
	}
	nodes := float64(r.Size)
	for resource, each := range busy {
		figures["busiest node over the mean, "+resource] = slices.Max(each) / (sum(each) / nodes)
	}
	figures["log bytes for a message"] = sum(busy[logResource]) / messages
	figures["disk bytes for a message"] = device / messages
	figures["network bytes for a message"] = sum(busy[networkResource]) / messages
	figures["CPU µs for a message"] = 1e6 * (sum(busy[cpuResource]) - sum(idle[cpuResource])*busyFor/idleFor) / messages
	figures["idle node, % of a core"] = 100 * sum(idle[cpuResource]) / idleFor / nodes
	figures["idle node, KB sent a second"] = sum(idle[networkResource]) / idleFor / nodes / 1000
	r.kill(r.members...)
}

func (r *run) publishEverywhere(batches int, interval time.Duration) {
	var replies []<-chan app.Reply
	for queue := range scaleQueues {
		order := app.Order{Verb: app.PublishAtRate, Queue: fmt.Sprint(queue), Count: batches, Bytes: scaleBatch, Duration: interval}
		replies = append(replies, r.send(r.members[queue%r.Size], order))
	}
	for _, reply := range replies {
		r.until("the load has ended", r.Duration+settleLimit, func() bool { return len(reply) > 0 })
		if err := (<-reply).Err; err != "" {
			r.failf("a publish has failed: %s", err)
		}
	}
}
