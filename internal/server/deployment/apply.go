package deployment

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

// The pause between two passes doubles from the first value to the second.
const (
	firstRetry = 250 * time.Millisecond
	lastRetry  = 10 * time.Second
)

// applier declares the topology of one file and enforces its policies, until nothing is left to do.
type applier struct {
	cancel    context.CancelFunc
	firstPass chan struct{} // closed by the goroutine when it has tried each virtual host once
	done      chan struct{} // closed by the goroutine when it ends
}

// task is what remains to be done for one virtual host.
type task struct {
	host               *VHost
	definition         *amqpdefs.VHost
	since              *amqpdefs.VHost // the definition whose policies were in force before; nil if that is unknown
	declared, enforced bool
	logged             map[string]bool // warnings and errors, which a retry would repeat
}

func (d *Deployment) startApplier(s *state) *applier {
	ctx, cancel := context.WithCancel(context.Background())
	a := &applier{cancel: cancel, firstPass: make(chan struct{}), done: make(chan struct{})}
	var tasks []*task
	for _, name := range s.names() {
		host := s.hosts[name]
		tasks = append(tasks, &task{host: host, definition: s.vhosts[name], since: host.enforced, logged: map[string]bool{}})
		host.enforced = nil // Until the task has ended, queues may follow either definition.
	}
	go func() { // ends with ctx at the latest; stop waits for it
		defer close(a.done)
		tasks = d.pass(ctx, tasks)
		close(a.firstPass)
		for pause := firstRetry; len(tasks) > 0 && d.sleep(ctx, pause); pause = min(2*pause, lastRetry) {
			tasks = d.pass(ctx, tasks)
		}
	}()
	return a
}

// stop does nothing for a nil applier.
func (a *applier) stop() {
	if a != nil {
		a.cancel()
		<-a.done
	}
}

func (a *applier) awaitFirstPass(ctx context.Context) {
	select {
	case <-a.firstPass:
	case <-ctx.Done():
	}
}

// sleep reports whether the pause has ended before ctx.
func (d *Deployment) sleep(ctx context.Context, pause time.Duration) bool {
	over := make(chan struct{})
	defer backend.PartsOf(d.root).Clock.AfterFunc(pause, func() { close(over) })()
	select {
	case <-over:
		return true
	case <-ctx.Done():
		return false
	}
}

// pass works on each task, and returns those that are not finished.
func (d *Deployment) pass(ctx context.Context, tasks []*task) (left []*task) {
	for _, t := range tasks {
		err := d.work(ctx, t)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && t.first(err.Error()) {
			d.log.Warn("the definitions are not applied yet; trying again", "vhost", t.host.Name, "err", err)
		}
		// Clients would find exchanges missing. But on a full disk the wait could be long, and only the consumers can free space.
		lasting := errors.Is(err, bourse.ErrDiskFull) || errors.Is(err, bourse.ErrTooMany) || errors.Is(err, bourse.ErrInvalid)
		if t.declared || lasting {
			d.listener.Admit(t.host.Name)
			t.host.admitted.Store(true)
		}
		if !t.declared || !t.enforced {
			left = append(left, t)
		}
	}
	return left
}

// work declares before it enforces, because a policy may send messages to an exchange of the same file.
func (d *Deployment) work(ctx context.Context, t *task) error {
	if !t.declared {
		out, err := d.listener.Declare(ctx, t.host.Name, t.host.declared.Load())
		if err != nil {
			return err
		}
		t.declared = true
		t.host.declared.Store(t.definition)
		d.logOutcome(t, out)
	}
	out, err := d.listener.Enforce(ctx, t.host.Name, t.since)
	t.enforced = err == nil
	if t.enforced {
		t.host.enforced = t.definition
	}
	d.logOutcome(t, out)
	return err
}

func (d *Deployment) logOutcome(t *task, out amqpdefs.Outcome) {
	if out.Created > 0 {
		d.log.Info("declared the topology of the definitions", "vhost", t.host.Name, "created", out.Created)
	}
	logAll(d.log, slog.LevelInfo, "the definitions have changed a setting", out.Changes)
	var fresh []string
	for _, warning := range out.Warnings {
		if t.first(warning) {
			fresh = append(fresh, warning)
		}
	}
	logAll(d.log, slog.LevelWarn, "a part of the definitions is not honoured", fresh)
}

// first reports whether text is new.
func (t *task) first(text string) bool {
	seen := t.logged[text]
	t.logged[text] = true
	return !seen
}
