package replicate

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// finder calls the addresses in Config.Join. It keeps no state of its own, and its methods may be called concurrently.
type finder struct{ env finderEnv }

// finderEnv is what a finder needs from its node.
type finderEnv struct {
	// These are from the node's Config.
	NodeID    uint64
	Address   string
	Advertise string
	Join      []string
	Dir       string
	Timing    timings
	Logger    *slog.Logger

	Cluster   *clusterMap
	Peers     *peers
	Stopper   *stopper
	Transport finderTransport
	Tables    finderTables
}

// finderTransport is how a finder reaches other processes. transport implements it, and describes the methods.
type finderTransport interface {
	call(ctx context.Context, address string, c call) (reply, error)
	resolve(host string) ([]netip.Addr, error)
	mayDial(address string) bool
	noteSighting(node uint64, address string)
	sighted(match func(node uint64) bool) []string
	pingEvery() time.Duration
	complain(why *refusal, other uint64)
}

// finderTables takes the member tables that a finder learns of.
type finderTables interface {
	// install stores the node's first table. After an error the node has none.
	install(table *membership.Table) error

	// adopt takes over a table if it is a newer one of the node's cluster. table may be nil.
	adopt(table *membership.Table)
}

// newFinder returns the finder of a node.
func newFinder(env finderEnv) *finder { return &finder{env: env} }
