package api_test

// Goal: no way to open a broker falls back to memory because a path is empty. Method: each way is called with the empty path.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	sharing "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

func TestEmptyPathIsRefused(t *testing.T) {
	_, err := bourse.NewBroker(ctx, bourse.Options{})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	for _, remedy := range []string{"Options.Dir", "Options.InMemory", "CHANGELOG.md"} {
		require.ErrorContains(t, err, remedy)
	}
	_, err = bourse.NewLocalEngine("", bourse.LocalOptions{})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	_, err = sharing.Share(ctx, bourse.Options{})
	require.ErrorIs(t, err, bourse.ErrInvalid)
}

// A program that names a storage expects its jobs to survive, so InMemory must not win silently.
func TestInMemoryExcludesStorage(t *testing.T) {
	for _, opts := range []bourse.Options{{Dir: t.TempDir()}, {Engine: onFS(t, new(storage.MemFS))}} {
		opts.InMemory = true
		_, err := bourse.NewBroker(ctx, opts)
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, "Options.InMemory")
	}
	_, err := sharing.Share(ctx, bourse.Options{Dir: t.TempDir(), InMemory: true})
	require.ErrorIs(t, err, bourse.ErrInvalid)
}
