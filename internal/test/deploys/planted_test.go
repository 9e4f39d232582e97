package deploys

// Goal: the tests of this package find a bug in each guarantee of the lease. Method: see package planted.

import (
	"testing"

	"github.com/boursemq/bourse/internal/test/planted"
)

var traps = []struct{ name, file, right, wrong, test, found string }{
	{
		"jobs start without a lease", "internal/embedded/consumer/handover.go",
		"return c.env.Ownership.MayStart() || c.log.InMemory()", "return true", "NoJobStarts", "jobs have started after",
	},
	{
		"a newcomer does not ask", "internal/offsite/lease.go",
		"!last.Released && b.succeeds(last.Holder):", "!last.Released:", "Deploys$/readme/no-retry", "runs twice|dead letter|has replaced",
	},
	{
		"a handover gives no grace", "internal/embedded/consumer/handover.go",
		"min(grace, math.MaxInt64/2) + graceMargin", "min(grace, math.MaxInt64, time.Second)", "Deploys$/readme/long", "runs twice",
	},
	{
		"a handover counts as a crash", "internal/embedded/replicaset/handover.go",
		"h.set.First.Leader.EndSession()", "", "AnUnsettledDelivery", "has a failure",
	},
	{
		"a standby ends its process", "internal/offsite/ownership.go",
		"== handingOver || o.role() == standby })", "== handingOver })", "Deploys$/readme/idle/beside", "more than a minute after",
	},
	{
		"a standby never asks for a restart", "internal/offsite/keep.go",
		"o.enter(vacant)", "", "WorkOfAStandby", "Work returns",
	},
	{
		"an outage counts as silence", "internal/offsite/lease.go",
		"if ends || after >= l.tick {", "if false {", "AnOutageOfTheStore", "should have 2 item",
	},
	{
		"a swallowed read counts as silence", "internal/offsite/lease.go",
		"t.overtaken = l.skipOutage", "", "AShortOutage", "3 instances have started",
	},
	{
		"a crash leaves no trace", "internal/localengine/offsite.go",
		"if uploader.FollowsCrash() {", "if false {", "AJobThatEnds", "the crashes do not count",
	},
	{
		"only an attach leaves a trace", "internal/localengine/offsite.go",
		"if n < t.next.Load() {", "if true {", "AJobThatEnds", "the crashes do not count|the sound jobs run",
	},
	{
		"a swallowed request is not repeated", "internal/offsite/repeat.go",
		"s.next = now.Add(s.again)", "s.next = now.Add(time.Minute)", "Outages", "does not serve within",
	},
	{
		"a swallowed race is repeated late", "internal/offsite/probe.go",
		"again: repeatEvery}", "again: 3 * repeatEvery}", "AStartOutlasts", "new is ready",
	},
	{
		"a start ignores the heartbeat", "internal/offsite/heartbeat.go",
		"return s.watches, nil", "return false, nil", "ASecondInstance", "the second instance fails",
	},
	{
		"a virtual host ignores the heartbeat", "internal/offsite/heartbeat.go",
		"return s.watches || !cleared, nil", "return s.watches && cleared, nil", "ASecondInstance", "second instance (has written|fails)",
	},
	{
		"a refused start claims", "internal/offsite/claim.go",
		"p.head.Number > before.Number && p.head.is(waits|lossless) {", "true {", "WithoutWaitARefused", "brokers that work",
	},
}

func TestPlanted(t *testing.T) {
	var all []planted.Bug
	for _, m := range traps {
		edit := planted.Edit{File: m.file, Right: m.right, Wrong: m.wrong}
		run := []string{"-test.run=^Test" + m.test, "-test.count=5"}
		all = append(all, planted.Bug{Name: m.name, Edits: []planted.Edit{edit}, Find: planted.Fails(m.found, run)})
	}
	planted.Run(t, all)
}
