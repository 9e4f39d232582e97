package topology

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Other goroutines read the topology that a view is made from, so it must stay as it is.
func TestOwnedByChangesOnlyItsCopy(t *testing.T) {
	const server, client model.SessionID = 1, 2
	exclusive := model.Settings{Transient: true, Exclusive: true}
	shared := New(Limits{})
	shared.SetOwner(server, []model.QueueDef{{ID: 7, Settings: exclusive}, {ID: 8, Settings: exclusive}, {ID: 9}})
	owners := func(of *Topology) []model.SessionID { return []model.SessionID{of.Owner(7), of.Owner(8), of.Owner(9)} }
	require.Equal(t, []model.SessionID{client, server, 0}, owners(shared.OwnedBy(client, []model.QueueID{7, 9})))
	require.Equal(t, []model.SessionID{server, server, 0}, owners(shared))
}
