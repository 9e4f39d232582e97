package embedded

import (
	"context"
	"crypto/sha256"
	"encoding/binary"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/model"
)

// originKey is the ReconcileOptions.VersionKey whose version is Identity.Origin. Backups, imports and all releases keep those versions.
const originKey = "bourse.origin"

func (b *Broker) KeepOrigin(ctx context.Context) error {
	// The highest version wins, so a stale topology could replace an inherited origin.
	if err := b.Replicas.AwaitCurrent(ctx); err != nil || b.Routes.Load().VersionOf(originKey) != 0 {
		return err
	}
	_, err := b.Reconcile(ctx, backend.ReconcileOptions{VersionKey: originKey, Version: b.Identity().Origin}, nil)
	return err
}

// keepOriginInBucket stores the origin ahead of the first declaration. An outbox would store it later, perhaps during an outage of the
// bucket, and a restored broker would then hold its own rows.
func (b *Broker) keepOriginInBucket(ctx context.Context) {
	if local, ok := b.engine.Base().(*localengine.Engine); ok && local.Offsite() != nil && !local.Offsite().Waits() {
		_ = b.KeepOrigin(ctx) // an outbox tries again
	}
}

func (b *Broker) Uploads(context.Context) (backend.Uploads, error) {
	if local, ok := b.engine.Base().(*localengine.Engine); ok {
		return local.Uploads(), nil
	}
	return backend.Uploads{}, nil
}

// storedStamp returns the stamp that queues record. A server keeps the senders of its clients apart by their names, which it cannot do for
// rows. So the sender of a row is hashed, or a client could pass for another and have that one's publishes dropped.
func storedStamp(s model.Stamp) model.Stamp {
	if s.IsOfRow() {
		sum := sha256.Sum256(binary.LittleEndian.AppendUint64([]byte("outbox row"), s.Sender))
		s.Sender = binary.LittleEndian.Uint64(sum[:])
	}
	return s
}

// stampRows gives the messages of tx the stamps of backend.WithRowStamps, if ctx has any.
func (tx *transaction) stampRows(ctx context.Context) {
	for i, s := range backend.RowStampsIn(ctx) {
		tx.generateIDs()
		tx.ids[i].Stamp = new(storedStamp(s))
	}
}
