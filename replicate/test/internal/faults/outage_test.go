//go:build linux

package faults

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a program with a plain Subscribe loop outlasts an outage and a shortage, and loses nothing to them. Method: the faults of outage.go
// and shortage.go.

func loopsIn(setUp string, seed uint64, kinds ...string) spec {
	return spec{SetUp: setUp, Seed: seed, Faults: len(kinds), Kinds: kinds, Loops: true, NoFlows: true}
}

func TestLoops(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	s := loopsIn("three", 1, "stop all nodes", "restart a majority", "no descriptors", "no inodes")
	require.GreaterOrEqual(t, mustPass(t, s).Unexcused, 2)
}

// Each of these faults costs the clients their sessions.
func TestLoopsOfClients(t *testing.T) {
	t.Parallel()
	s := loopsIn("server", 1, "cut a client", "kill", "stop a server")
	s.Duration = 2 * lease
	mustPass(t, s)
}

func plantedInOutages() []search {
	lasting := func(setUp, kind string) spec {
		s := loopsIn(setUp, 0, kind)
		s.Duration = 2 * lease
		return s
	}
	corruptions := loopsIn("three", 0, "corrupt")
	corruptions.Faults = 4
	return []search{
		plantedBug{
			name: "a subscription ends with the lease of its node", file: "internal/jobs/pool/subscriber.go",
			right: "if !s.outlasts(err) {\n\t\treturn err", wrong: "if true {\nreturn err", finding: `I45 the loop .*`,
		}.foundBy(lasting("fixed", "cut"), repeats{1, 2}),
		plantedBug{
			name: "a subscription ends with the session of its client", file: "remote/internal/client/client.go",
			right: "Waits: true, Resumes: true", wrong: "Waits: true", finding: `I45 the loop .*`,
		}.foundBy(lasting("server", "cut a client"), repeats{1, 2}),
		plantedBug{
			name: "a node that starts ignores what it has kept", file: "internal/embedded/replicaset/unconfirmed.go",
			right: "if data == nil {", wrong: "if true {", finding: `I46 .*`,
		}.foundBy(lasting("fixed", "stop all nodes"), repeats{1, 4}),
		plantedBug{
			name: "a node that closes forgets its acks", file: "internal/embedded/replicaset/unconfirmed.go",
			right: "if ends {", wrong: "if ends && !decides {", finding: `I47 .*`,
		}.foundBy(lasting("fixed", "stop all nodes"), repeats{2, 4}),
		plantedBug{
			name: "a shortage is taken for a broken disk", file: "replicate/internal/shortage/errors.go",
			right: "return err != nil &&", wrong: "return false &&", finding: `has ended by itself: .*|I48: .*`,
		}.foundBy(loopsIn("fixed", 0, "no inodes"), repeats{1, 2}),
		plantedBug{
			name: "the failure of a node is no ErrStorage", file: "replicate/internal/crash/handler.go",
			right: "%w: the node has failed: %w", wrong: "%v: the node has failed: %v", finding: `.*the node has failed.*`,
		}.foundBy(corruptions, repeats{1, 4}),
	}
}
