package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/offline"
)

// ErrNothingToImport says that the directory given to Import is missing or empty, or that another directory has imported it. A program
// whose instances all call Import can ignore it, and go on to Start.
var ErrNothingToImport = offline.ErrNothingToImport

// Import moves the data of a stopped single process, whose bourse.Options.Dir was dir, into a new cluster of one node. It fills cfg.Dir,
// which must be empty or not exist, and uses no network. Start with the same cfg then runs that node, and empty nodes can join it. If
// cfg.Members is set, it must have one member.
//
// The cluster has all that the single process would have after a restart. Its queues are spread over Raft groups as Config.Groups says, and
// never change their group. So set that, or Config.Expect, for the size that the cluster is to have. The disk of cfg.Dir needs room
// for the backlog, with a copy of a message for each Raft group that holds it.
//
// The directory keeps cfg.Replicas, cfg.Name and cfg.Zone, which apply whenever the Config of Start leaves them unset. With cfg.RestoreID,
// other data of a node in cfg.Dir is moved into a folder there, and the call does nothing if cfg.Dir is of the cluster with that id;
// it then logs a warning if that cluster was not filled from this source.
//
// Import retires dir, so that its jobs cannot run twice: NewBroker refuses it from then on. The data stays as it is. To roll back, stop the
// cluster and rename the file FORMAT.imported in dir to FORMAT. Otherwise delete dir when it is no longer needed.
//
// After an error or a crash, call Import again; Start refuses a half-filled cfg.Dir. After a success further calls return nil and change
// nothing, also if the node has run since or dir is gone. So a program can call Import before each Start.
//
// Errors: a *bourse.InvalidError, also for a message that is too large for a cluster; ErrNothingToImport; ErrDirInUse if the single process
// still runs; ErrForeignDir if cfg.Dir holds other data, or dir is not from a single process, is from a newer release, or still has
// a backup in a bucket (see bourse.Offsite); ErrDiskFull; ErrStorage, also for a corrupt dir; ctx.Err().
func Import(ctx context.Context, cfg Config, dir string) error {
	err := offline.CheckApart(cfg.Dir, dir)
	if err == nil {
		err = withTarget(cfg, func(to offline.Target) error { return offline.Import(ctx, to, dir) })
	}
	if err != nil {
		return fmt.Errorf("replicate: import %s into %s: %w", dir, cfg.Dir, err)
	}
	return nil
}

// Restore is Import for an archive that Broker.Backup has written, in a single process or in a cluster. The new cluster has a new id, so
// nodes of the old one cannot join it with their data. Stop the origin of the backup first, or jobs run twice. Old nodes
// that come back yield to the new cluster as soon as their Join addresses lead to it; with Config.RestoreID they never serve.
//
// Without cfg.Groups the new cluster has at least the Raft groups of the old one, or up to 32 if the archive does not record them.
//
// Restore reads from to its end. It unpacks the archive inside cfg.Dir, so until it returns it needs room for the archive too.
//
// After an error or a crash, call Restore again; Start refuses a half-filled cfg.Dir. After a success a call with the same archive returns
// nil and changes nothing, and one with another archive returns ErrForeignDir, or with cfg.RestoreID logs a warning. If the archive is
// refused, data that was moved aside for cfg.RestoreID is moved back.
//
// The errors are those of Import and of bourse.Restore.
func Restore(ctx context.Context, cfg Config, from io.Reader) error {
	err := withTarget(cfg, func(to offline.Target) error { return offline.Restore(ctx, to, from) })
	if err != nil {
		return fmt.Errorf("replicate: restore into %s: %w", cfg.Dir, err)
	}
	return nil
}

// founder returns the id of the only member of the new cluster, and the address by which Dragonboat knows it.
func (c Config) founder() (node uint64, address string) {
	if len(c.Members) == 0 { // Start with Join adopts the directory of a cluster of one
		return 1, "node-1:1"
	}
	return c.NodeID, strings.ToLower(c.RaftAddress) // Dragonboat panics at an address with capitals
}

// withTarget checks cfg, and calls fill with the directory that it names.
func withTarget(cfg Config, fill func(offline.Target) error) error {
	if len(cfg.Members) > 1 {
		return invalid("Members", "has %d members, but the new cluster begins with one node; use Config.Join, so that the others can "+
			"join that node", len(cfg.Members))
	}
	node, address := cfg.founder()
	groups := topology.Grouping{MaxGroups: cmp.Or(cfg.Groups, max(minGroups, cfg.Expect)), PerNode: cfg.Groups == 0}
	cfg, err := cfg.complete()
	if err != nil && !errors.Is(err, datadir.ErrHalfFilled) {
		return err
	}
	defer logging.Flush(cfg.Logger)
	// With a RestoreID this may run before every start of a cluster that exists already.
	if weakness := credential.ClusterWeakness(cfg.Secret); weakness != nil && cfg.RestoreID == "" {
		return invalid("Secret", "%v", weakness)
	}
	dir, err := datadir.RealPath(cfg.Dir)
	if err != nil {
		return datadir.StoreError(err)
	}
	var origin *datadir.Origin
	if cfg.joins() {
		origin = &datadir.Origin{RestoreID: cfg.RestoreID, Replicas: cfg.Replicas, Name: cfg.Name, Zone: cfg.Zone}
	}
	return fill(offline.Target{
		Origin:       origin,
		Dir:          dir,
		ClusterName:  cfg.Cluster,
		NodeID:       node,
		Address:      address,
		Groups:       groups,
		MinFreeDisk:  cfg.MinFreeDisk,
		Logger:       cfg.Logger,
		SegmentBytes: cfg.seams.Log.Storage.SegmentBytes,
		FreeSpace:    cfg.seams.FreeSpace,
		Reached:      cfg.seams.Importing,
	})
}
