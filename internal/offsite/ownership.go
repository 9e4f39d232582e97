package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
)

// Ownership decides whether a process may confirm, may start a job, is ready and is live; see rightsOf. It covers one Uploader for each
// virtual host, which are its members. Without a lease it has their heartbeat, and only knows whether one has found a claim.
//
// Its exported methods may be called at any time. On a nil Ownership they answer as for an owner.
type Ownership struct {
	// Fixed after launch.
	root    *Uploader // the first member, whose run has the lease
	system  *clock.Keeper
	lease   *lease // nil: none; owned by the goroutine of keep or beat
	lost    context.Context
	lose    context.CancelCauseFunc // ends lost, and with it the uploads of all members
	stop    context.CancelFunc      // ends the goroutine; nil without one
	stopped chan struct{}           // closed when it has ended
	beating chan struct{}           // closed when the heartbeat begins
	claim   uint64                  // that of the run with the heartbeat; 0 with a lease

	phase      atomic.Uint32             // a role other than cutOff; it only rises, under mu
	renewed    atomic.Pointer[renewal]   // nil without a lease
	bequeathed atomic.Bool               // see Bequeath
	silentAt   atomic.Pointer[time.Time] // see expectSilence
	late       atomic.Int32              // the members whose uploads are late

	mu      sync.Mutex // guards the fields below; leaf lock
	members map[*Uploader]*Handover
	serving time.Time     // when the last member began to serve
	failure string        // why the last renewal has failed
	changed chan struct{} // closed and replaced when the role may have changed
}

// Handover is the part of a broker in a change of the owner.
type Handover struct {
	// Resume is called when jobs may start again.
	Resume func()
	// Drain returns when the running jobs have ended or have had their grace, or when ctx ends.
	Drain func(ctx context.Context)
	// Stop ends the consumers, refuses further commands, and calls Uploader.Finish. It does nothing if the broker is closing.
	Stop func()
}

// renewal is the time at which the last renewal was sent. The monotonic clock stands still while a machine is suspended, and the wall
// clock can be set back, so a lease holds only while both agree.
type renewal struct{ monotonic, wall time.Time }

func newOwnership(root *Uploader) *Ownership {
	o := &Ownership{root: root, system: root.client.system, members: map[*Uploader]*Handover{root: nil}, changed: make(chan struct{})}
	o.beating = make(chan struct{})
	o.lost, o.lose = context.WithCancelCause(context.Background())
	return o
}

type ownershipKey struct{}

// Cover returns a context with which a further broker of this process opens under the lease or the heartbeat of u, which may be nil.
func (u *Uploader) Cover(ctx context.Context) context.Context {
	if u == nil || u.tuning.NoLease {
		return ctx
	}
	return context.WithValue(ctx, ownershipKey{}, u.ownership)
}

// joinCover makes u a member of the ownership for which ctx was made with Cover, and reports whether there is one.
func (u *Uploader) joinCover(ctx context.Context) (bool, error) {
	covering, _ := ctx.Value(ownershipKey{}).(*Ownership)
	if covering == nil {
		return false, nil
	}
	if err := covering.join(u); err != nil {
		return false, err
	}
	u.ownership = covering
	return true, nil
}

// age returns the time since the last renewal, or 0 without a lease.
func (o *Ownership) age() time.Duration {
	r := o.renewed.Load()
	if r == nil {
		return 0
	}
	now := o.system.Shown()
	return max(now.Sub(r.monotonic), now.Round(0).Sub(r.wall))
}

// Lapsed reports whether another broker may have taken the lease without this one knowing.
func (o *Ownership) Lapsed() bool { return o != nil && o.age() >= validTicks*o.root.tuning.LeaseTick }

func (o *Ownership) role() role {
	if o == nil {
		return owner
	}
	r := role(o.phase.Load())
	if rightsOf[r].confirms && (o.late.Load() > 0 || o.Lapsed()) {
		return cutOff
	}
	return r
}

// MayStart reports whether a job may start now.
func (o *Ownership) MayStart() bool { return o == nil || rightsOf[o.role()].startsJobs }

// Replaced reports whether the broker has stopped to confirm, for good.
func (o *Ownership) Replaced() bool { return !rightsOf[o.role()].confirms }

// Bequeath makes the broker end without releasing its lease. The next process with its directory takes that at once, and others wait.
func (o *Ownership) Bequeath() { o.bequeathed.Store(true) }

// await blocks while waits returns true.
func (o *Ownership) await(ctx context.Context, waits func() bool) error {
	for o != nil {
		o.mu.Lock()
		changed := o.changed
		o.mu.Unlock()
		if !waits() {
			break
		}
		if _, woken := chans.Await(ctx, changed); !woken {
			why, _ := o.probes()
			return fmt.Errorf("%w: %s", ctx.Err(), cmp.Or(why, "this broker is handing its bucket over to another"))
		}
	}
	return nil
}

// probes returns why the role keeps the broker from being ready, if it does, and whether the broker is live.
func (o *Ownership) probes() (notReady string, live bool) {
	r := o.role()
	if r == standby && o.renewed.Load() == nil {
		return "another broker has taken over the bucket; stop this process, since a restart might displace that broker", true
	}
	return rightsOf[r].notReady, rightsOf[r].live
}

// AwaitStart returns nil when a job may start, and backend.ErrStandby if none ever will.
func (o *Ownership) AwaitStart(ctx context.Context) error {
	err := o.await(ctx, func() bool { return !o.MayStart() && !o.Replaced() })
	if err == nil && o.Replaced() {
		return backend.ErrStandby
	}
	return err
}

// AwaitConsumer returns nil if a consumer may attach. Otherwise it blocks for as long as another broker serves, because a program that
// got an error would exit, be restarted, and displace that broker. It fails with ErrStorage when such a restart is wanted.
func (o *Ownership) AwaitConsumer(ctx context.Context) error {
	err := o.await(ctx, func() bool { return role(o.phase.Load()) == handingOver || o.role() == standby })
	if err == nil && o.role() == vacant {
		return errtext.Errorf("%w: %s", engine.ErrStorage, rightsOf[vacant].notReady)
	}
	return err
}

// checkLease is for a start. It returns an error if the lease is lost, or has lapsed and is not renewed soon. A new lease lapses during a
// slow listing.
func (o *Ownership) checkLease(ctx context.Context) error {
	_ = o.within(ctx, transferRetryTime, func(ctx context.Context) error {
		return o.await(ctx, func() bool { return o.Lapsed() && !o.Replaced() })
	})
	if o.lost.Err() == nil && o.Lapsed() {
		return cmp.Or(ctx.Err(), errors.New(o.lapse()))
	}
	return context.Cause(o.lost)
}

// lapse describes a lease that has lapsed.
func (o *Ownership) lapse() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return "the lease in the bucket cannot be renewed; check the store and the network: " + cmp.Or(o.failure, "no answer in time")
}

func (o *Ownership) enter(r role) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.phase.Store(max(o.phase.Load(), uint32(r)))
	o.announceLocked()
}

func (o *Ownership) announceLocked() {
	close(o.changed)
	o.changed = make(chan struct{})
}

// replace is called when another broker has taken the bucket without a handover. It fails the logs of all members.
func (o *Ownership) replace() {
	o.enter(standby)
	o.lose(errReplaced)
}

// setLate is called when the uploads of a member have become late, and when that is over.
func (o *Ownership) setLate(late bool) {
	if late {
		o.late.Add(1)
	} else if o.late.Add(-1) == 0 {
		o.resume()
	}
}

// resume wakes all that may have waited for the end of the role cutOff.
func (o *Ownership) resume() {
	o.mu.Lock()
	o.announceLocked()
	o.mu.Unlock()
	for _, h := range o.handovers() {
		h.Resume()
	}
}

func (o *Ownership) handovers() map[*Uploader]*Handover {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := map[*Uploader]*Handover{}
	for u, h := range o.members {
		if h != nil {
			all[u] = h
		}
	}
	return all
}

// join adds a member, unless the bucket is going to another broker.
func (o *Ownership) join(u *Uploader) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if role(o.phase.Load()) != owner || len(o.members) == 0 {
		return errReplaced
	}
	o.members[u] = nil
	return nil
}

// serve is called when a member has started.
func (o *Ownership) serve(u *Uploader, h *Handover) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.members[u] = h
	o.serving = o.system.Time()
}

// leave removes a member whose uploads have ended. The last one releases the lease, if the bucket can be expected to answer.
func (o *Ownership) leave(u *Uploader, reachable bool) {
	o.mu.Lock()
	_, was := o.members[u]
	delete(o.members, u)
	last := was && len(o.members) == 0
	o.mu.Unlock()
	if !last || o.stop == nil {
		return
	}
	o.stop()
	<-o.stopped
	if reachable {
		o.warnOfRelease(o.within(context.Background(), startRetryTime, o.release))
	}
}

// beginHandover reports whether it has. It does not while a member is starting or has just done so. That program would fail, be restarted
// and ask again, and two replicas might go on like that for ever.
func (o *Ownership) beginHandover() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, h := range o.members {
		if h == nil {
			return false
		}
	}
	if role(o.phase.Load()) != owner || o.system.Time().Sub(o.serving) < tenureTicks*o.lease.tick {
		return false
	}
	o.phase.Store(uint32(handingOver))
	return true
}
