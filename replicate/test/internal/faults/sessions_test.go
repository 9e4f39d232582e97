//go:build linux

package faults

import (
	"testing"
)

// Goal: running jobs outlive a deploy of their server, and nobody holds a job beyond its lease. Method: scripted runs, and planted leases
// of a wrong length that the ordinary faults must find.

func TestAnotherBrokerIsNoticed(t *testing.T) {
	t.Parallel()
	mustPass(t, spec{SetUp: "server", Seed: 1, Scenario: "other broker"})
}

var leaseBugs = []plantedBug{
	{
		"a client trusts its lease for too long", "remote/internal/client/lease.go",
		"{ return s.lease * 3 / 4 }", "{ return s.lease * 3 / 2 }",
		"server", "cut a client", `I34 .* with a live context`,
	},
	{
		"a client behind a balancer trusts its lease a little too long", "remote/internal/client/lease.go",
		"int64(sent+s.trustPeriod())", "int64(sent+s.trustPeriod()+s.lease/5)",
		"balanced", "lost client", `I34 .* after it was cut off`,
	},
	{
		"a server waits too long for a silent client", "remote/internal/server/lease.go",
		"left := c.Lease - c.link.Silence()", "left := c.Lease - c.link.Silence()\nleft += c.Lease / 2",
		"server", "lost client", `I35 .* has not come back`,
	},
	{
		"a server that starts waits too long", "internal/machine/ledger/lease.go",
		"l.until = now + model.Instant(l.Length)", "l.until = now + 2*model.Instant(l.Length)",
		"server", "lost client", `I35 .* has not come back`,
	},
	{
		"a claim forgets the last delivery", "remote/internal/client/claim.go",
		"\ta := protocol.Claiming{", "if len(x.Tags) > 1 { x.Tags = x.Tags[:len(x.Tags)-1] }\na := protocol.Claiming{",
		"server", "deploy", `I36 .* has run twice`,
	},
}

func plantedInLeases() (all []search) {
	for _, bug := range leaseBugs {
		all = append(all, bug.foundBy(spec{SetUp: bug.setUp, Faults: 8, Kinds: []string{bug.fault}, NoFlows: true}, repeats{2, 10}))
	}
	return all
}
