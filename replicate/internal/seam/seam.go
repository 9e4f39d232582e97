// Package seam is how tests replace the network, the disk and the end of the process for a node. Programs cannot import it.
package seam

import (
	"context"
	"net"
	"net/netip"

	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// Seams is what a node uses in place of the operating system. A zero field means the real thing.
type Seams struct {
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	// Lookup resolves the names in Config.Join, and those that decide where the node listens.
	Lookup func(host string) ([]netip.Addr, error)

	// Log has the file system and the sizes of the node's log.
	Log raftlog.Options
	// DiskSpace measures the volume of the node's directory.
	DiskSpace func(dir string) (free, total int64, err error)

	// Exit is called where the node would end its process, because it has found its data corrupt or stale.
	Exit func(error)
}

// Install stores seams in a *replicate.Config. Package replicate sets it, since it has no exported way to take them.
var Install func(config any, seams Seams)
