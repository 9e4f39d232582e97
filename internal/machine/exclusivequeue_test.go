package machine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Other goroutines read the topology that a view is made from, so it must stay as it is.
func TestOwnedByChangesOnlyItsCopy(t *testing.T) {
	const server, client SessionID = 1, 2
	exclusive := Settings{Transient: true, Exclusive: true}
	shared := NewTopology(TopologyLimits{})
	shared.own(server, []QueueDef{{ID: 7, Settings: exclusive}, {ID: 8, Settings: exclusive}, {ID: 9}})
	owners := func(of *Topology) []SessionID { return []SessionID{of.Owner(7), of.Owner(8), of.Owner(9)} }
	require.Equal(t, []SessionID{client, server, 0}, owners(shared.OwnedBy(client, []QueueID{7, 9})))
	require.Equal(t, []SessionID{server, server, 0}, owners(shared))
}
