package cli

import (
	"context"
	"fmt"
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestASlowNodeHasNotShutDown(t *testing.T) {
	unanswered := func(cause error) error { return fmt.Errorf("%w: %w", errUnreachable, cause) }
	require.True(t, hasShutDown(&apiError{Type: "closed"}))
	require.True(t, hasShutDown(unanswered(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED})))
	require.False(t, hasShutDown(unanswered(&net.OpError{Op: "read", Err: syscall.ECONNRESET})))
	require.False(t, hasShutDown(unanswered(context.DeadlineExceeded)))
	require.False(t, hasShutDown(unanswered(context.Canceled)))
}
