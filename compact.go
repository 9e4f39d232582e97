package bourse

import "context"

// Compact shrinks the directory of the broker to about the size of its contents. An idle broker does that by itself as
// far as it pays. Compact also copies files of which an eighth or more is garbage, and makes Close remove the files
// that are prepared for new messages. Use it for a directory that will be archived, moved or no longer written to.
//
// Compact blocks until it is done, and needs space for a few files of the log meanwhile. The broker goes on working,
// more slowly. After an error the directory is as good as before, and what was already compacted stays so. Errors: an
// *InvalidError if the Engine is not a local one, ErrDiskFull, ErrClosed, ErrStorage, a *storage.CorruptError for data
// that it could not copy, or ctx.Err().
func (b *Broker) Compact(ctx context.Context) error {
	if err := b.backend.Compact(ctx); err != nil {
		return errorf("compact: %w", err)
	}
	return nil
}
