package bourse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Declaration is an Exchange, Queue, Binding or Schedule. No other type implements it.
type Declaration interface{ declaration() }

func (Exchange) declaration() {}
func (Queue) declaration()    {}
func (Binding) declaration()  {}
func (Schedule) declaration() {}

// Declare creates the declarations that are missing, and fails if an existing one differs. It is atomic and idempotent, and returns when
// the change is durable. In a cluster all nodes then route by the new topology; to ensure that, a new Binding waits for every node, and for
// a crashed node until its lease expires.
//
// More than about a thousand declarations are applied in steps, while messages keep flowing. Other calls of Declare, Reconcile and Delete,
// on any node, wait meanwhile. If ctx ends during that wait, nothing has changed, and in a cluster the error matches ErrNoQuorum.
//
// Errors:
//
//   - An *InvalidError names an invalid field.
//   - A *PreconditionError names the fields that differ from an existing declaration, or from another of the same name in the call.
//   - ErrNotFound or ErrNoExchange: the source or target of a binding does not exist.
//   - ErrTooMany: a limit such as MaxBindings, MaxBindingBytes or MaxDeclarations is reached.
//   - ErrDiskFull: the disk is full, and the call would create something other than Transient queues and their bindings.
func (b *Broker) Declare(ctx context.Context, declarations ...Declaration) error {
	ds, err := validated(declarations, model.ValidateDeclarations)
	if err == nil {
		err = b.backend.Declare(ctx, ds)
	}
	if kept := b.keepingSkip(ctx, err, declarations); kept != nil {
		err = b.declareOverSkip(ctx, declarations, kept)
	}
	if err != nil {
		return errorf("declare: %w%s", err, conflictRemedy(err))
	}
	b.warnOfOldJobQueues(declarations)
	return nil
}

// CheckContext is a passive Declare: it changes nothing, and returns nil if all declarations exist as given. Otherwise it reports the first
// mismatch: ErrNotFound or ErrNoExchange if the declaration is missing, or a *PreconditionError if it differs. It waits as
// DeclarationsContext does. Other errors: an *InvalidError, and those of DeclarationsContext.
func (b *Broker) CheckContext(ctx context.Context, declarations ...Declaration) error {
	ds, err := converted(declarations, model.ValidateDeclarations)
	if err == nil {
		err = b.confirmed(ctx, func() (doubtful bool, err error) {
			err = b.backend.Check(ctx, ds)
			return err == nil, err // the backend has confirmed a mismatch
		})
	}
	if kept := b.keepingSkip(ctx, err, declarations); kept != nil {
		err = b.backend.Check(ctx, kept)
	}
	if err != nil {
		return errorf("check: %w%s", err, conflictRemedy(err))
	}
	return nil
}

// conflictRemedy returns what to append to the text of err if a declaration differs from the one that exists.
func conflictRemedy(err error) string {
	differs, ok := errors.AsType[*PreconditionError](err)
	if !ok || differs.Twice {
		return ""
	}
	kind, _, _ := strings.Cut(differs.Object, " ")
	for _, f := range differs.Fields {
		setting := model.SettingNamed(f.Field)
		if kind == "queue" && setting != nil && setting.Fixed || kind == "exchange" && !route.CanUpdate(f.Field) {
			return "; Reconcile cannot change " + f.Field + ", so delete the " + kind + " or use another name"
		}
	}
	return "; use Reconcile"
}

// Update atomically replaces the settings of an existing Queue or Schedule while it is in use, and returns when that is durable. All fields
// of d count, so start from the current declaration. An equal declaration changes nothing. Transient, Exclusive, AutoDelete,
// DeleteOnCancel, AtomicSet, Shards, SingleActiveConsumer and AllowGet cannot be changed, and a queue keeps its Note.
//
// A queue keeps its messages, consumers and unacked deliveries. New settings take effect as follows:
//
//   - TTL: immediately, counted from the arrival of each waiting message. See also Queue.TTLGeneration.
//   - Priorities: immediately. Messages of removed levels move to the new highest level in order of arrival; added levels move nothing.
//   - MaxRetries and Retry: at the next failure.
//   - AckDeadline: at the next delivery.
//   - Rate: immediately. The new rate starts with the whole tokens left of the old one, or with a full Burst if there was no rate.
//   - DeadLetter: for the next dead letter.
//   - MaxMessages, MaxBytes and Overflow: at the next publish, so lowering a limit evicts nothing by itself. If thousands of messages are
//     over the limit, that publish starts the eviction without waiting for it.
//   - Dedup.Window: immediately, counted from each message's arrival. Switching between Window and UntilDone forgets all IDs.
//   - Inbox.Window: immediately, counted from each Inbox.Done.
//   - Status: immediately. If it was off, it covers only the messages that arrive afterwards.
//
// Switching Dedup, Inbox or Status off takes effect immediately, but the queue keeps its records for the old Window and continues to record
// for 24 hours. Nothing is lost if two releases switch it off and on during a deploy. To free the memory sooner, first set a short Window.
//
// With a million messages, Update can take seconds and temporarily double their memory. All queues keep running meanwhile.
//
// A schedule keeps its counters. Its next run stays the same unless Cron, Every or TimeZone changes; then it is the next of the new times.
// Overdue runs, after downtime or because a queue was full, are not lost: the change applies as of the first overdue run. That run keeps
// its time and publishes the new Message, and the new times and CatchUp govern everything after it. An update never makes a schedule run
// twice for the same time.
//
// If the engine has a separate log per queue, CheckContext and Declare see the change first, and the queue follows when its leader learns
// of it. Update waits for that only if this node is the leader.
//
// Errors: an *InvalidError, also for an Exchange, a Binding, or a setting that ParkingQueue cannot have; ErrNotFound; a *PreconditionError
// that lists the differing fields which cannot be changed.
func (b *Broker) Update(ctx context.Context, d Declaration) error {
	switch d.(type) {
	case Queue, Schedule:
	default:
		return errorf("update: %w", engine.Invalid("Declaration", "is of type %T, want a Queue or Schedule value", d))
	}
	ds, err := converted([]Declaration{d}, model.ValidateUpdate)
	if err == nil {
		err = b.backend.Update(ctx, ds[0])
	}
	if kept := b.keepingSkip(ctx, err, []Declaration{d}); kept != nil {
		err = b.backend.Update(ctx, kept[0])
	}
	if err != nil {
		return errorf("update: %w", err)
	}
	return nil
}

// Reconcile makes the topology match the declarations, and is meant to be called at every start. It creates what is missing, like Declare,
// and changes queues and schedules that differ, like Update. It also updates Exchange.Alternate and Delayed, and with opts.Prune removes
// undeclared schedules and bindings. It returns the changes in the order of the declarations, but with new bindings and then removals last.
//
// The comparison and all changes are one transaction, also in a cluster, which is durable when Reconcile returns. No publish sees a partial
// change. Concurrent calls with equal declarations all succeed, and only one of them returns changes. If calls differ, the last one wins,
// subject to opts.Version.
//
// On a full disk, the call succeeds if it changes nothing, raises opts.Version, or creates only Transient queues and their bindings, so
// that a program can start and drain its backlog. Other changes fail with ErrDiskFull.
//
// After ErrUnknownOutcome, all or none of the changes were made: call Reconcile again. After any other error nothing has changed. Errors
// are those of Declare, but a *PreconditionError lists only fields that cannot change: those that Update names, and all of an
// Exchange but Alternate and Delayed.
// In a cluster even a dry run needs a quorum.
func (b *Broker) Reconcile(ctx context.Context, opts ReconcileOptions, declarations ...Declaration) ([]Change, error) {
	if err := backend.ReconcileOptions(opts).Check(); err != nil {
		return nil, errorf("reconcile: %w", err)
	}
	ds, err := validated(declarations, model.ValidateDeclarations)
	if err != nil {
		return nil, errorf("reconcile: %w", err)
	}
	passed := map[string]model.Declaration{} // The backend may add or omit settings.
	for _, d := range slices.Backward(ds) {
		if q, ok := d.(model.Settings); ok {
			passed[q.Name] = d
		}
	}
	done, err := b.backend.Reconcile(ctx, backend.ReconcileOptions(opts), ds)
	if kept := b.keepingSkip(ctx, err, declarations); kept != nil {
		done, err = b.backend.Reconcile(ctx, backend.ReconcileOptions(opts), kept)
	}
	if err != nil {
		return nil, errorf("reconcile: %w", err)
	}
	if done.Newer != 0 {
		b.log.Warn("Reconcile skipped: a newer version has already been applied", "version", opts.Version, "newer", done.Newer)
	}
	b.warnOfKeptHistories(declarations)
	b.warnOfOldJobQueues(declarations)
	var changes []Change
	for _, d := range done.Differences {
		if q, ok := d.Declaration.(model.Settings); ok {
			d.Declaration = passed[q.Name]
		}
		changes = append(changes, Change{Kind: ChangeKind(d.Kind), Declaration: declarationOf(d.Declaration), Fields: d.Fields})
	}
	return changes, nil
}

// ReconcileOptions configure Reconcile. With the zero value it creates and updates, but removes nothing.
type ReconcileOptions struct {
	// Prune removes the schedules and bindings that the call does not declare. A queue with Transient, DeleteOnCancel or Expires belongs to
	// the running program that declared it, so its bindings stay unless the call declares the queue.
	//
	// Prune removes no queue. It removes an exchange only if that has AutoDelete and loses its last binding, and the call declares neither
	// the exchange nor a binding from it.
	Prune bool
	// PrunePrefix limits Prune to the schedules whose name, and the bindings whose Queue or Destination, has this prefix. Use it if several
	// programs or modules share a broker.
	PrunePrefix string
	// DryRun returns the changes or the error that the call would produce, without changing anything.
	DryRun bool
	// Version identifies the program's release, such as a build number or commit time, so that an old release which starts during a deploy
	// cannot revert the settings. The broker stores the highest Version. A call with a lower one only logs a warning, and returns no
	// changes and no error. It creates nothing, and does not end the hold of Options.ScheduleWait.
	//
	// Version 0 always applies, and leaves the stored version unchanged. To roll settings back, use 0 or a higher Version.
	Version uint64
	// VersionKey keeps separate versions per program or module; default PrunePrefix. The limit is 1,000 keys of up to MaxNameBytes.
	VersionKey string
}

// Change is one change that Reconcile made, or would make in a dry run.
type Change struct {
	Kind        ChangeKind
	Declaration Declaration // as passed to the call; for ChangeRemove, as it was stored
	Fields      []FieldDiff // for ChangeUpdate: Have is the old value and Want the new one
}

// ChangeKind is what a Change does to its Declaration.
type ChangeKind uint8

const (
	ChangeCreate ChangeKind = 1 + iota // it did not exist
	ChangeUpdate                       // it existed with other settings
	ChangeRemove                       // it is no longer declared, see ReconcileOptions.Prune
)

func (k ChangeKind) String() string {
	switch k {
	case ChangeCreate:
		return "create"
	case ChangeUpdate:
		return "update"
	case ChangeRemove:
		return "remove"
	}
	return "change " + strconv.Itoa(int(k))
}

// String returns one line, such as
//
//	update queue "mail": MaxRetries from 20 to 5
func (c Change) String() string {
	var s strings.Builder
	s.WriteString(c.Kind.String())
	switch d := c.Declaration.(type) {
	case Exchange:
		fmt.Fprintf(&s, " exchange %q", d.Name)
	case Queue:
		fmt.Fprintf(&s, " queue %q", d.Name)
	case Schedule:
		fmt.Fprintf(&s, " schedule %q", d.Name)
	case Binding:
		s.WriteString(" " + route.Binding(d).Title())
		if d.Key != "" {
			fmt.Fprintf(&s, " with key %q", d.Key)
		}
		if len(d.Headers) > 0 {
			fmt.Fprintf(&s, " with headers %q", fmt.Sprint(d.Headers))
		}
		if d.Weight != 0 {
			fmt.Fprintf(&s, " with weight %d", d.Weight)
		}
	}
	between := ":"
	for _, f := range c.Fields {
		fmt.Fprintf(&s, "%s %s from %s to %s", between, f.Field, f.Have, f.Want)
		between = ","
	}
	return s.String()
}

// warnOfKeptHistories logs the queues that keep a History of their own, although Reconcile was given that of JobQueue. Its caller may have
// meant to return to that.
func (b *Broker) warnOfKeptHistories(declarations []Declaration) {
	usual := JobQueue("").History
	var t *topology.Topology
	for _, d := range declarations {
		q, _ := d.(Queue)
		if q.History != usual && q.History != (History{Window: usual.Window}) {
			continue
		}
		if t == nil {
			t = b.latestTopology()
		}
		if has, _ := t.Named(q.Name); has.History.Window != 0 && History(has.History) != usual {
			b.log.Warn("Reconcile has left the History of a queue as it is, since the values of JobQueue match any", "queue", q.Name,
				"window", max(has.History.Window, 0), "max_bytes", has.History.MaxBytes, "cure", "Update sets them")
		}
	}
}

// warnOfOldJobQueues logs, once for each, the queues that lack both the History and the MaxCrashes of their declaration. A JobQueue
// from before these settings stays as it is, and nothing else would say so.
func (b *Broker) warnOfOldJobQueues(declarations []Declaration) {
	var t *topology.Topology
	for _, d := range declarations {
		q, _ := d.(Queue)
		if q.History.Window <= 0 && q.MaxCrashes <= 0 {
			continue
		}
		if t == nil {
			t = b.latestTopology()
		}
		if has, ok := t.Named(q.Name); ok && has.History.Window == 0 && has.MaxCrashes == 0 && b.oldJobQueues.First(q.Name) {
			b.log.Warn("a queue lacks History and MaxCrashes of JobQueue, so it records no attempts and parks no job for its crashes",
				"queue", q.Name, "cure", "Update with the JobQueue adds them; NoHistory ends this warning")
		}
	}
}

// Delete removes declarations atomically, and returns when that is durable. It ignores those that do not exist. A Binding is identified by
// all its fields but Note. Other declarations are identified by name, and their other fields are not validated.
//
// Deleting a queue or an exchange deletes its bindings. The queue's subscriptions end with ErrQueueGone, and its messages are dropped,
// including the dying ones. To dead-letter the backlog instead, Update the queue to a TTL of one nanosecond, and call DeleteIf with IfEmpty
// until it succeeds.
func (b *Broker) Delete(ctx context.Context, ds ...Declaration) error {
	return b.DeleteIf(ctx, DeleteOnly{}, ds...)
}

// DeleteIf is Delete with conditions, which are checked atomically with the deletion. Errors: ErrInUse; ErrNotEmpty; ErrTooMany
// above MaxDeclarations.
//
// In a cluster and at a Transient queue, publishes (IfEmpty) and new consumers (IfUnused) wait while the conditions are checked, for a few
// seconds if this node dies meanwhile.
func (b *Broker) DeleteIf(ctx context.Context, only DeleteOnly, declarations ...Declaration) error {
	var conditions model.RemoveOnly
	if only.IfUnused {
		conditions |= model.OnlyUnused
	}
	if only.IfEmpty {
		conditions |= model.OnlyEmpty
	}
	ds, err := validated(declarations, model.ValidateRemovals)
	if err == nil {
		err = b.backend.Delete(ctx, conditions, ds)
	}
	if err != nil {
		return errorf("delete: %w", err)
	}
	return nil
}

// DeleteOnly holds the conditions of DeleteIf.
type DeleteOnly struct {
	// IfUnused fails with ErrInUse if one of the queues has consumers, or one of the exchanges is the source of a binding.
	IfUnused bool
	// IfEmpty fails with ErrNotEmpty if one of the queues holds a message in any state. Transient messages in durable queues are checked
	// just before the deletion, not atomically with it.
	IfEmpty bool
}

// DeclarationsContext returns a copy of the topology: exchanges, queues, bindings and schedules, in that order and each sorted by name.
// Defaults are filled in, and Declare accepts the result. It omits the default exchange, ParkingQueue, delay queues, and the Exclusive
// queues of other brokers with their bindings. The call blocks no queue.
//
// The result has every change that was confirmed before the call, on any node. So in a cluster the call takes a round trip, and waits while
// this node starts or has no quorum. Errors: ErrNoQuorum, and those of StatsContext.
func (b *Broker) DeclarationsContext(ctx context.Context) ([]Declaration, error) {
	t, err := b.askTopology(ctx)
	if err != nil {
		return nil, errorf("declarations: %w", err)
	}
	return declarationsOf(t, b.backend.Session()), nil
}

func declarationsOf(t *topology.Topology, session model.SessionID) (all []Declaration) {
	for ex := range t.Exchanges {
		all = append(all, declarationOf(ex))
	}
	locked := map[string]bool{}
	for def := range t.AllNamed {
		if def.Exclusive && t.LockedFor(session, def) != nil {
			locked[def.Name] = true
		} else if def.Name != ParkingQueue && !def.IsDelayQueue() {
			all = append(all, queueOf(def.Settings))
		}
	}
	for d := range t.Bindings {
		if !locked[d.Queue] {
			all = append(all, declarationOf(d))
		}
	}
	for def := range t.Schedules {
		all = append(all, declarationOf(def.Schedule))
	}
	return all
}

// askTopology returns the declarations with every change that was confirmed before the call, unless ctx is a backend.LocalView.
func (b *Broker) askTopology(ctx context.Context) (*topology.Topology, error) {
	if err := b.canQuery(ctx); err != nil {
		return nil, err
	}
	if backend.IsLocalView(ctx) {
		return b.backend.Topology(ctx)
	}
	return b.backend.CurrentTopology(ctx)
}

// confirmed calls look, which goes by what this node knows. If the result is doubtful, it calls look again once the node has caught up.
func (b *Broker) confirmed(ctx context.Context, look func() (doubtful bool, _ error)) error {
	doubtful, err := look()
	if !doubtful || backend.IsLocalView(ctx) {
		return err
	}
	if _, err := b.askTopology(ctx); err != nil {
		return err
	}
	_, err = look()
	return err
}

// latestTopology returns the declarations that this node knows. It needs no quorum, and cannot fail.
func (b *Broker) latestTopology() *topology.Topology { return backend.LatestTopology(b.backend, b.log) }

// validated is converted plus the limit of MaxDeclarations, for the calls that change the topology.
func validated(ds []Declaration, validate func([]model.Declaration) error) ([]model.Declaration, error) {
	if err := backend.CheckCount(len(ds)); err != nil {
		return nil, err
	}
	return converted(ds, validate)
}

// converted converts ds for the backend. It reports the first element that is invalid or has a wrong type, such as nil or a pointer.
func converted(ds []Declaration, validate func([]model.Declaration) error) ([]model.Declaration, error) {
	out := make([]model.Declaration, 0, len(ds))
	for _, d := range ds {
		switch d := d.(type) {
		case Exchange:
			out = append(out, d.settings())
		case Queue:
			out = append(out, d.settings())
		case Binding:
			out = append(out, route.Binding(d))
		case Schedule:
			out = append(out, d.settings())
		default:
			if err := validate(out); err != nil {
				return nil, err
			}
			return nil, engine.Invalid("Declaration", "is of type %T, want an Exchange, Queue, Binding or Schedule value", d)
		}
	}
	return out, validate(out)
}

// declarationOf is the inverse of converted. The result shares nothing with d.
func declarationOf(d model.Declaration) Declaration {
	switch d := d.(type) {
	case route.Exchange:
		return exchangeOf(d)
	case model.Settings:
		return queueOf(d)
	case route.Binding:
		d.Headers = route.CloneHeaders(d.Headers)
		return Binding(d)
	case model.Schedule:
		d.Message.CloneContent()
		m := *messageOf(&d.Message)
		return Schedule{
			Name: d.Name, Cron: d.Cron, Every: d.Every, TimeZone: d.TimeZone, CatchUp: catchUpOf(d.CatchUp), Message: m,
			SkipIfUnfinished: d.SkipIfUnfinished,
		}
	}
	return nil
}
