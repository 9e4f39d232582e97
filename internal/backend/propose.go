package backend

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// The limits of an atomic publish. Package bourse documents them.
const (
	MaxAtomicMessages = model.MaxParts // each part of a transaction must have a number
	MaxAtomicBytes    = 4 << 20
)

// MaxDeclarations is bourse.MaxDeclarations.
const MaxDeclarations = 250_000

// CheckCount applies MaxDeclarations to a call with n declarations.
func CheckCount(n int) error {
	if n > MaxDeclarations {
		return errtext.Errorf("%d declarations in one call, the limit is %d: %w", n, MaxDeclarations, engine.ErrTooMany)
	}
	return nil
}

// CheckAtomic validates the messages of a transaction individually and together, and returns the total size of their bodies.
func CheckAtomic(ms []model.Message, maxBodyBytes int, clock model.WallClock) (bytes int64, err error) {
	if len(ms) > MaxAtomicMessages {
		return 0, engine.Invalid("Messages", "has %d messages, the limit is %d", len(ms), MaxAtomicMessages)
	}
	for i := range ms {
		if err := ms[i].CheckToStore(maxBodyBytes, clock); err != nil {
			return 0, RefusedBy(ms, i, err)
		}
		bytes += int64(len(ms[i].Body))
	}
	return bytes, FitsAtomic(ms, bytes)
}

// FitsAtomic applies MaxAtomicBytes to messages that have that many bytes together.
func FitsAtomic(ms []model.Message, bytes int64) error {
	if len(ms) > 1 && bytes > MaxAtomicBytes {
		return engine.Invalid("Messages", "has %d bytes together, the limit is %d", bytes, MaxAtomicBytes)
	}
	return nil
}

// Proposer publishes messages, and changes queues and declarations. The methods of bourse.Broker with the same names document the results.
// No method modifies a message, or reads its memory after it has returned. Messages are passed by value, because a pointer
// passed through an interface would cost each publish an allocation.
type Proposer interface {
	// Publish routes m and waits for its outcome. generatedID is the ID of the message if m.ID is empty.
	Publish(ctx context.Context, m model.Message) (generatedID model.MessageID, err error)

	// PublishAsync returns as soon as the order of m among the caller's publishes is fixed.
	PublishAsync(ctx context.Context, m model.Message) *Confirm

	// TryPublish is PublishAsync, but never waits for consumers to make room. The Confirm then has ErrWouldBlock when it is returned.
	TryPublish(ctx context.Context, m model.Message) *Confirm

	// AwaitRoom returns when neither the memory limit nor a full disk holds up publishes.
	AwaitRoom(ctx context.Context) error

	// PublishBatch publishes one or more messages in order. It returns nil if all are stored, and otherwise the outcome of each.
	PublishBatch(ctx context.Context, ms []model.Message) []error

	// PublishAtomic stores all messages in one commit, or none.
	PublishAtomic(ctx context.Context, ms []model.Message) error

	// Purge removes the ready and delayed messages of a queue, and returns their number.
	Purge(ctx context.Context, queue string) (int, error)

	// Pause stops or resumes the deliveries of a queue.
	Pause(ctx context.Context, queue string, paused bool) error

	Declarer
}

// Declarer changes the topology. The declarations of a call have passed model.ValidateDeclarations, or for Delete
// model.ValidateRemovals. The call may overwrite the slice.
type Declarer interface {
	// Declare creates what is missing, and requires the rest to be equal.
	Declare(ctx context.Context, ds []model.Declaration) error

	// Check returns nil if Declare would succeed without creating anything.
	Check(ctx context.Context, ds []model.Declaration) error

	// Update changes an existing queue or schedule.
	Update(ctx context.Context, d model.Declaration) error

	// Reconcile creates, updates and prunes in one commit, and returns the differences.
	Reconcile(ctx context.Context, opts ReconcileOptions, ds []model.Declaration) (model.Reconciled, error)

	// NeedSafeDefaults returns nil once the broker, and every member of its cluster, has engine.FeatureSafeDefaults.
	NeedSafeDefaults(ctx context.Context) error

	// Delete removes all of ds, or nothing if one of them does not meet the conditions.
	Delete(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error
}

// HasSafeDefaults asks NeedSafeDefaults, for a caller that can do without the feature. It is false while the server or a member is of an
// older release, and if a full disk keeps the feature from starting.
func HasSafeDefaults(ctx context.Context, b Backend) (bool, error) {
	err := b.NeedSafeDefaults(ctx)
	if errors.Is(err, engine.ErrInvalid) || errors.Is(err, ErrUnsupported) || errors.Is(err, engine.ErrDiskFull) {
		return false, nil // ErrOldMember is invalid too
	}
	return err == nil, err
}

// ReconcileOptions is bourse.ReconcileOptions.
type ReconcileOptions struct {
	Prune       bool
	PrunePrefix string
	DryRun      bool
	Version     uint64
	VersionKey  string
}

// Check returns an *InvalidError if the options break a rule.
func (opts ReconcileOptions) Check() error {
	if opts.PrunePrefix != "" && !opts.Prune {
		return engine.Invalid("ReconcileOptions.PrunePrefix", "is set without Prune")
	}
	if err := route.ValidateKey("ReconcileOptions.PrunePrefix", opts.PrunePrefix); err != nil {
		return err
	}
	if err := route.ValidateKey("ReconcileOptions.VersionKey", opts.VersionKey); err != nil {
		return err
	}
	if opts.VersionKey != "" && opts.Version == 0 {
		return engine.Invalid("ReconcileOptions.VersionKey", "is set without Version")
	}
	return nil
}
