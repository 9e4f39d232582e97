package ledger

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The search ends early at the top priority. It sees equals only if the consumer with that priority wants no messages.
func TestTheFirstOfEqualsIsTheCandidate(t *testing.T) {
	for _, top := range []int32{0, 1} {
		var r ConsumerSet
		r.Attach(Attachment{ID: 1, Priority: top, Standby: true})
		r.Attach(Attachment{ID: 2, Prefetch: 1, Standby: true})
		r.Attach(Attachment{ID: 3, Prefetch: 1, Standby: true})
		require.Same(t, r.Find(2), r.Candidate(), "top priority %d", top)
	}
}
