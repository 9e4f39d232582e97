package offline

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/offline/export"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// ErrIncomplete means that ExportReplica has written a valid backup, which lacks a corrupt entry and all entries after it.
var ErrIncomplete = errors.New("the log of the replica is corrupt")

// ExportReplica writes a stopped replica in the log of a running node as a backup, in which the queues of all other groups are empty.
// metadata is a snapshot of the machine of the metadata group.
func ExportReplica(ctx context.Context, to io.Writer, store *raftlog.Store, id raftio.NodeInfo, metadata io.WriterTo) error {
	var state bytes.Buffer
	if _, err := metadata.WriteTo(&state); err != nil {
		return err
	}
	declared, err := machine.ReadMachine(wire.NewReader(state.Bytes()), func(logapi.Ref) {})
	if err != nil {
		return err
	}
	d := &stoppedDir{logs: store, store: store}
	c, err := d.replay(ctx, id, func() *machine.Machine {
		return cmp.Or(export.NewMachine(id.ShardID, declared), machine.NewGroupMachine())
	})
	if c == nil {
		return errors.Join(append(d.Corruption, err)...)
	}
	defer c.release()
	if err != nil {
		return err
	}
	_, err = export.Write(ctx, to, []export.Group{
		{Number: metadataGroup, Machine: declared},
		{Number: id.ShardID, Machine: c.state.m, Read: c.replica.Bodies().Read},
	})
	if err == nil && !c.complete {
		return fmt.Errorf("%w, so the backup ends at entry %d: %w", ErrIncomplete, c.index, errors.Join(d.Corruption...))
	}
	return err
}
