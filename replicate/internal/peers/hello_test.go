package peers

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// Other releases read these names, which differ from the names of the fields.
func TestHelloKeepsItsNamesOnTheWire(t *testing.T) {
	h := Hello{
		RaftAddresses: map[uint64]string{1: "a:1"},
		Claim: identity.Claim{
			Record:     identity.Record{Peers: map[uint64]identity.Peer{2: {FirstSeenDir: 7}}},
			Duplicates: map[uint64]uint64{2: 9},
		},
		Loss:    LossReport{Groups: []LostGroup{{Group: 1, Term: 2, LastTerm: 3, LastIndex: 4, Passes: true}}},
		Leads:   []LedGroup{{Group: 1, Term: 2, Index: 3, Load: 4, Bytes: 5, Leader: 6}},
		Beats:   []Heartbeat{{Group: 1, Term: 2, Leader: 3}},
		Refusal: &Refusal{Kind: Held, Text: "why", Raised: true},
	}
	for _, want := range []string{
		`"Library":{"1":"a:1"}`,
		`"Guest":7`,
		`"Rivals":{"2":9}`,
		`"Loss":{"Groups":[{"s":1,"t":2,"e":3,"i":4,"p":true}]}`,
		`"Leads":[{"s":1,"t":2,"i":3,"l":4,"b":5}]`,
		`"Beats":[{"s":1,"t":2,"l":3}]`,
		`"Refusal":{"Kind":"held","Text":"why"}`,
	} {
		require.Contains(t, string(h.Encode()), want)
	}
}
