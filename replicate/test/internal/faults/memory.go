//go:build linux

package faults

// A long backlog takes little memory, and a node that restarts or catches up does not hold the others up. Memory and errors are judged, and
// times are noted.

import (
	"cmp"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

const (
	peakLimitMB = 400
	// forgottenAfter is how long a leader keeps its log for a node that is away. After that the node catches up from a snapshot.
	forgottenAfter = 10 * time.Second
	fullSpeed      = -1
)

// beginMeasuring starts so many nodes with the default sizes, on the real disk and without workloads.
func (r *run) beginMeasuring(nodes int) {
	w, _ := r.world.(*world.Namespaces)
	w.PlainVolumes = true
	r.setUp.brokers = nodes
	r.setUp.clients = 0
	r.plan = app.Plan{Measures: true, BodyBytes: cmp.Or(r.BodyBytes, 1024)}
	r.provide()
	for _, m := range r.members {
		m.args.Config.Groups = 0
		m.args.Config.SnapshotBytes = 0
	}
	r.startShuffled(r.members)
	r.awaitSettled()
}

// ask gives an order that must succeed, and returns the number in its reply.
func (r *run) ask(m *member, verb app.Verb, count int) int {
	return r.succeed(m, app.Order{Verb: verb, Count: count}).Count
}

func (r *run) beginBacklog() (first, last *member) {
	r.beginMeasuring(3)
	r.ask(r.members[0], app.DeclareNumbered, 1)
	return r.members[0], r.members[2]
}

// phase notes the figures of f, as the first node sees them.
func (r *run) phase(what string, f func()) {
	first := r.members[0]
	r.ask(first, app.Slowest, 0)
	cycles, began := r.ask(first, app.Cycles, 0), time.Now()
	f()
	took := time.Since(began).Seconds()
	var peaks []int
	for _, m := range r.running() {
		peaks = append(peaks, int(procValue(m, "status", "VmHWM:", 0)*1024/1e6))
	}
	r.notef("%s: %.1f s, %.0f messages a second, slowest confirm %d ms, at most %v MB",
		what, took, float64(r.ask(first, app.Cycles, 0)-cycles)/took, r.ask(first, app.Slowest, 0), peaks)
	if slices.Max(peaks) > peakLimitMB {
		r.failf("%s: the nodes have taken %v MB, more than %d", what, peaks, peakLimitMB)
	}
}

func (r *run) comeBack(m *member) {
	r.start(m)
	r.ask(m, app.Serve, 0)
}

func (r *run) measureBacklog() {
	first, last := r.beginBacklog()
	away := r.Size / 5
	for _, absence := range []time.Duration{0, forgottenAfter} {
		r.ask(first, app.Cycle, 0)
		r.kill(last)
		r.wait(absence)
		r.ask(first, app.Store, away)
		r.ask(first, app.Cycle, fullSpeed)
		r.phase(fmt.Sprintf("a node has missed %v and %d messages, and catches up", absence, away), func() { r.comeBack(last) })
		r.phase("three nodes work", func() { r.wait(10 * time.Second) })
	}
	r.phase("beside a program that writes and syncs", func() {
		for end := time.Now().Add(20 * time.Second); time.Now().Before(end); {
			must(exec.Command("dd", "if=/dev/zero", "of="+filepath.Join(r.Data, "ballast"), "bs=1M", "count=1024", "conv=fsync").Run())
		}
	})
	r.ask(first, app.Cycle, 0)
	r.phase(fmt.Sprintf("fill up to %d", r.Size), func() { r.ask(first, app.Store, r.Size-2*away) })
	r.phase("a node is killed, and serves again", func() {
		r.kill(last)
		r.comeBack(last)
	})
	r.kill(r.members...)
}

// measureCatchUp lets a node miss up to a million messages twice on an idle cluster. Then a new node joins in its place.
func (r *run) measureCatchUp() {
	first, last := r.beginBacklog()
	away := min(r.Size/2, 1_000_000)
	r.ask(first, app.Store, max(r.Size-2*away, 1))
	for _, absence := range []time.Duration{forgottenAfter, 0} {
		r.ask(last, app.Serve, 0)
		r.kill(last)
		r.wait(absence)
		r.ask(first, app.Store, away)
		what := fmt.Sprintf("a node has missed %v and %d messages, and catches up on an idle cluster", absence, away)
		r.phase(what, func() { r.comeBack(last) })
	}
	r.kill(last)
	r.empty(last)
	r.ask(first, app.Serve, 0)
	r.ask(first, app.HandOver, 0) // proposals that a leader gets one by one make it send to a lagging follower most often
	r.ask(first, app.Cycle, fullSpeed)
	r.phase("two nodes work", func() { r.wait(10 * time.Second) })
	r.joinAndBackUp(last, false) // a new node is not ready while a voter has called HandOver, and so is about to stop
}

// measureJoin lets a new node join beside the whole backlog, under a steady load that leaves the CPUs room.
func (r *run) measureJoin() {
	const rate = 2000
	first, last := r.beginBacklog()
	r.kill(last)
	r.empty(last)
	r.phase(fmt.Sprintf("two nodes store %d messages", r.Size), func() { r.ask(first, app.Store, r.Size) })
	r.ask(first, app.Cycle, rate)
	r.joinAndBackUp(last, true)
}

func (r *run) joinAndBackUp(empty *member, becomesReady bool) {
	r.phase(fmt.Sprintf("a new node joins, and gets %d messages under load", r.Size), func() { r.comeBack(empty) })
	r.phase("it becomes a voter", func() {
		r.untilEach([]*member{empty}, "it votes", 10*time.Minute, func(s *app.Status) bool {
			return (s.Ready || !becomesReady) && slices.Contains(s.Inside.Groups[0].Voters, s.Node)
		})
	})
	r.phase("the second node writes a backup under load", func() { r.ask(r.members[1], app.Backup, 0) })
	r.kill(r.members...)
}
