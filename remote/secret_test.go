package remote_test

// Goal: a secret that was probably passed by mistake is refused for a new directory, and keeps its tokens valid for an existing one.

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

func TestAMistakenSecret(t *testing.T) {
	const mistaken = "$(echo " + remotetest.Secret + ")"
	var log strings.Builder // read after Close, which flushes it
	opts := bourse.Options{Dir: t.TempDir(), Logger: slog.New(slog.NewTextHandler(&log, nil))}
	b, err := bourse.NewBroker(ctx, opts)
	require.NoError(t, err)
	_, err = remote.NewServer(b, remote.ServerOptions{Secret: mistaken})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.ErrorContains(t, err, "not expanded")
	_, err = remote.NewServer(b, remote.ServerOptions{Secret: otherSecret, PreviousSecret: mistaken})
	require.NoError(t, err)
	require.NoError(t, b.Close())

	b, err = bourse.NewBroker(ctx, opts)
	require.NoError(t, err)
	_, err = remote.NewServer(b, remote.ServerOptions{Secret: mistaken})
	require.NoError(t, err)
	require.NoError(t, b.Close())
	require.Contains(t, log.String(), "field=ServerOptions.PreviousSecret")
	require.Contains(t, log.String(), "field=ServerOptions.Secret")
	require.NotContains(t, log.String(), remotetest.Secret)
}
