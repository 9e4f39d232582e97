package api_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: with a fixed dead-letter key, all queues count that some headers lead to, and none that the key rules out.

func TestDeadLetterQueuesBehindAHeadersExchange(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{},
		bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{Exchange: "main", RoutingKey: "dead"}},
		bourse.Queue{Name: "eu"}, bourse.Queue{Name: "us"}, bourse.Queue{Name: "unmatched"}, bourse.Queue{Name: "live"},
		bourse.Exchange{Name: "main", Alternate: "rest"}, bourse.Exchange{Name: "rest", Kind: bourse.Fanout},
		bourse.Exchange{Name: "regions", Kind: bourse.HeadersMatch}, bourse.Exchange{Name: "overseas"},
		bourse.Binding{Exchange: "main", Destination: "regions", Key: "dead"},
		bourse.Binding{Exchange: "main", Queue: "live", Key: "live"},
		bourse.Binding{Exchange: "regions", Queue: "eu", Headers: map[string]any{"region": "eu"}},
		bourse.Binding{Exchange: "regions", Destination: "overseas", Headers: map[string]any{"region": "us"}},
		bourse.Binding{Exchange: "overseas", Queue: "us", Key: "dead"},
		bourse.Binding{Exchange: "overseas", Queue: "live", Key: "live"},
		bourse.Binding{Exchange: "rest", Queue: "unmatched"})
	require.Equal(t, map[string][]string{bourse.ParkingQueue: nil, "eu": {"jobs"}, "us": {"jobs"}, "unmatched": {"jobs"}},
		inspect.DeadLetterQueues(t, b))
}
