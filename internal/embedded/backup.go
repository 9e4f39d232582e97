package embedded

import (
	"cmp"
	"context"
	"io"

	"github.com/boursemq/bourse/internal/errtext"
)

func (b *Broker) Backup(ctx context.Context, w io.Writer) error {
	if err := b.early.await(ctx, b.early.replicated()...); err != nil {
		return err
	}
	began := b.Clock.Shown()
	err := b.maintain(func() error {
		if b.Mode.Alone() { // its backup has all that the log still keeps, and not only what the queues refer to
			b.Replicas.First.LongCommands.FinishFrees(ctx)
		}
		return b.Mode.Backup(ctx, w)
	})
	if err == nil {
		b.lastBackup.Store(&began)
	}
	if b.eraseCorruptHistory(ctx, err) {
		return errtext.Errorf("%w; corrupt history was erased, so take the backup again", err)
	}
	return err
}

func (b *Broker) Compact(ctx context.Context) error {
	scrubbing := b.maintain(func() error { return b.scrubber.scrub(b.Guard.Shield(ctx)) })
	err := b.compact(ctx)
	if b.eraseCorruptHistory(ctx, err) {
		return b.compact(ctx)
	}
	return cmp.Or(err, scrubbing)
}

func (b *Broker) compact(ctx context.Context) error {
	return b.maintain(func() error {
		for _, r := range b.Replicas.All() {
			r.LongCommands.FinishFrees(ctx)
		}
		return b.Mode.Compact(ctx)
	})
}

// maintain runs a job on the files of the engine.
func (b *Broker) maintain(job func() error) error {
	if err := b.CheckOpen(); err != nil {
		return err
	}
	if err := job(); err != nil {
		return cmp.Or(b.CheckOpen(), err) // if the broker has closed meanwhile, that is the cause
	}
	return nil
}
