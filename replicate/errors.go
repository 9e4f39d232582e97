package replicate

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
)

// started converts an error or a panic of starting a NodeHost to an error of package bourse. The library does not
// export the errors about its directory, so started recognises them by their text.
func started(err error) error {
	text := err.Error()
	has := func(parts ...string) bool {
		for _, p := range parts {
			if strings.Contains(text, p) {
				return true
			}
		}
		return false
	}
	var port *net.OpError
	switch {
	case errors.As(err, &port):
		return err
	case errors.Is(err, os.ErrPermission): // its text may name the file LOCK
	case has("lock directory", "lock data directory", "LOCK", "resource temporarily unavailable"):
		return fmt.Errorf("%w: %w", bourse.ErrDirInUse, err)
	case has("hostname changed", "not the owner", "deployment ID", "incompatible", "logdb type", "hard settings"):
		return fmt.Errorf("%w: %w", bourse.ErrForeignDir, err)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}

// opened converts an error of starting a replica to an error of package bourse.
func opened(err error) error {
	switch {
	case errors.Is(err, dragonboat.ErrClosed):
		return bourse.ErrClosed
	case errors.Is(err, dragonboat.ErrInvalidShardSettings):
		return fmt.Errorf("%w: the shard was started with other members", bourse.ErrForeignDir)
	case errors.Is(err, dragonboat.ErrReplicaRemoved):
		return fmt.Errorf("%w: this node was removed from the shard", bourse.ErrForeignDir)
	}
	return fmt.Errorf("%w: %w", bourse.ErrStorage, err)
}
