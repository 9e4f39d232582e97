package embedded

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
)

// Goal: Confirms that are allocated in one block share no state. Method: resolve each of several blocks, and check that the next is new.
func TestConfirmBlocks(t *testing.T) {
	seen := make(map[*backend.Confirm]bool)
	for range 5 * blockConfirms {
		c := &newAsyncPublish().confirm
		require.Equal(t, new(backend.Confirm), c)
		c.Done()
		c.Resolve(errors.New("its own"))
		seen[c] = true
	}
	require.Len(t, seen, 5*blockConfirms)
}
