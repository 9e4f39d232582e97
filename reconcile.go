package bourse

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// ReconcileOptions are the options of Reconcile. With the zero value it creates and updates, and removes nothing.
type ReconcileOptions struct {
	// Prune removes the schedules and bindings that the call does not declare. Queues and exchanges are never removed.
	//
	// A queue that is Transient or Expires belongs to the running program that declared it. So the bindings to such a
	// queue stay, unless the call declares the queue.
	Prune bool
	// PrunePrefix limits Prune to the schedules whose name begins with it, and to the bindings whose Queue or Destination
	// does. It is for a broker that several programs, or parts of one, declare things in.
	PrunePrefix string
	// DryRun changes nothing. The result and the error are those that the call would have now.
	DryRun bool
	// Version is the release of the program, such as a build number or the Unix time of its commit. The broker remembers the
	// highest one, and a call with a lower Version changes nothing. So an older release that starts during a deploy does not
	// bring its settings back. That call returns no changes and no error, and Options.Logger gets a warning.
	//
	// A call with Version 0 always applies, and leaves the remembered version as it is. To roll settings back on purpose, use
	// that or a higher Version. While a cluster has a member of an earlier release, a Version is refused with ErrOldMember.
	Version uint64
	// VersionKey keeps the versions of several programs apart, or of parts of one. Default: PrunePrefix. It has at most
	// MaxNameBytes, and a broker remembers up to 1,000 keys.
	VersionKey string
}

func (opts ReconcileOptions) check() error {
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

// Change is one thing that Reconcile did, or would do.
type Change struct {
	Kind        ChangeKind
	Declaration Declaration // as it was given to the call; if it is removed, as it was in the broker
	Fields      []FieldDiff // of ChangeUpdate: Have is the value before, and Want the value after
}

// ChangeKind says what a Change does to its Declaration.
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

// Reconcile makes the broker match the declarations, so that a program can call it at each start. It creates what is
// missing, as Declare does, and changes queues and schedules that differ, as Update does. Of an exchange it changes the
// Alternate. With opts.Prune it removes schedules and bindings that are not among the declarations.
//
// It returns what it did, in the order of the declarations; new bindings come after the others, and removals last. If
// the broker matches already there are no changes.
//
// All changes are one commit, which is durable when Reconcile returns. So no publish finds some of the bindings changed
// and others not. The declarations are compared with the broker in that same step, also in a cluster. Of calls with
// equal declarations at the same time all succeed, one returns the changes, and the others return none. Of calls that
// differ the last one wins, unless opts.Version says that it is from an older release.
//
// On a full disk the call succeeds if it changes nothing, raises opts.Version, or creates only Transient queues and their bindings. So a
// program can start and drain the backlog. Any other change gets ErrDiskFull.
//
// An error that matches ErrUnknownOutcome means that all changes were made or none; call Reconcile again. After any
// other error nothing has changed. Those are the errors of Declare, but a *PreconditionError names only fields that
// cannot be changed: those that Update lists, and Exchange.Kind. In a cluster a dry run needs a majority too, and
// ErrOldMember names a member whose release could not apply the call.
func (b *Broker) Reconcile(ctx context.Context, opts ReconcileOptions, declarations ...Declaration) ([]Change, error) {
	if err := opts.check(); err != nil {
		return nil, errorf("reconcile: %w", err)
	}
	ds, err := validated(declarations, machine.ValidateDeclarations)
	if err != nil {
		return nil, errorf("reconcile: %w", err)
	}
	done, err := b.backend.Reconcile(ctx, backend.ReconcileOptions(opts), ds)
	if err != nil {
		return nil, errorf("reconcile: %w", err)
	}
	if done.Newer != 0 {
		b.log.Warn("Reconcile changes nothing, since a newer release has called it", "version", opts.Version, "newer", done.Newer)
	}
	var changes []Change
	for _, d := range done.Differences {
		changes = append(changes, Change{Kind: ChangeKind(d.Kind), Declaration: declarationOf(d.Declaration), Fields: d.Fields})
	}
	return changes, nil
}
