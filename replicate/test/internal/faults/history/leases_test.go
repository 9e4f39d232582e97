package history

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: two handlers with one job are found, unless the manual allows them. Method: small histories, with an event every two seconds.

func TestOverlappingHandlersAreFound(t *testing.T) {
	const idle = "3 log - 0;3 log - 0;"
	for _, c := range []struct {
		name, history  string
		cluster, wrong bool
	}{
		{name: "cancelled first", history: "1 starts t/a 1;1 loses t/a 1;2 starts t/a 2"},
		{name: "killed first", history: "1 starts t/a 1;1 ended - 0;2 starts t/a 2"},
		{name: "two jobs", history: "1 starts t/a 1;2 starts t/b 1"},
		{name: "cancelled late", history: "1 starts t/a 1;2 starts t/a 2;1 loses t/a 1", wrong: true},
		{name: "completed late", history: "1 starts t/a 1;2 starts t/a 2;1 completes t/a 1", wrong: true},
		{name: "never cancelled", history: "1 starts t/a 1;2 starts t/a 2", wrong: true},
		{name: "suspended", history: "1 starts t/a 1;1 suspends - 0;2 starts t/a 2;1 loses t/a 1;1 resumes - 0"},
		{name: "late after it", history: "1 starts t/a 1;1 suspends - 0;2 starts t/a 2;1 resumes - 0;1 loses t/a 1", wrong: true},
		{name: "suspended later", history: "1 starts t/a 1;2 starts t/a 2;1 suspends - 0;1 loses t/a 1;1 resumes - 0", wrong: true},
		{name: "another is suspended", history: "1 starts t/a 1;3 suspends - 0;2 starts t/a 2;1 loses t/a 1;3 resumes - 0", wrong: true},
		{name: "undone", history: "1 starts t/a 1;3 power-fails - 0;2 starts t/a 1;1 loses t/a 1"},
		{name: "undone in a cluster", history: "1 starts t/a 1;3 power-fails - 0;2 starts t/a 1;1 loses t/a 1", cluster: true, wrong: true},
		{name: "not undone", history: "1 starts t/a 1;3 power-fails - 0;2 starts t/a 2;1 loses t/a 1", wrong: true},
		{name: "undone, and late", history: "1 starts t/a 1;3 power-fails - 0;2 starts t/a 1;" + idle + "1 loses t/a 1", wrong: true},
	} {
		var r Result
		rules := Rules{DurableDeliveries: c.cluster, Leases: LeaseRules{Trust: 5 * time.Second, Slack: time.Second}}
		checkLeases(&r, parse(t, c.history), rules)
		require.Equal(t, c.wrong, strings.HasPrefix(strings.Join(r.Wrong, ""), "I34 "), c.name)
	}
}
