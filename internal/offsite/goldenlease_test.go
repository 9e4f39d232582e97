package offsite

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A broker takes an entry that it cannot decode for the lease of another, so internal/test/offsite would not notice each such entry.
func TestGoldenEntriesDecode(t *testing.T) {
	paths, err := filepath.Glob("../../testdata/golden*/*/lease/*")
	require.NoError(t, err)
	var asked, released bool
	for _, path := range paths {
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		e, err := decodeEntry(parseEntryName(leasePrefix+filepath.Base(path)), data)
		require.NoError(t, err)
		asked = asked || e.Next != 0
		released = released || e.Released
	}
	require.True(t, asked)
	require.True(t, released)
}
