package app

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/boursemq/bourse"
)

// The process outlives its node, and ends in good order as the README shows.

// watchLiveness takes the place of Config.OnFailure. A disk that hangs fails the probe too, so a call has to name the cause.
func (a *app) watchLiveness(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
		if a.broker.Health().Live {
			continue
		}
		brief, cancel := context.WithTimeout(ctx, time.Second)
		_, err := a.broker.CurrentStats(brief, DeadLetters)
		cancel()
		if a.hasFailed(err) {
			a.onFailure(err)
			return
		}
	}
}

func (a *app) onFailure(err error) {
	select {
	case a.failed <- err:
	default:
		a.wrongf("I49 OnFailure was called again: %v", err)
	}
}

// hasFailed reports whether an error is that of a node which has failed. The run judges whether it had the right to.
func (a *app) hasFailed(err error) bool {
	return errors.Is(err, bourse.ErrStorage) && strings.Contains(err.Error(), "the node has failed")
}

// awaitFailure is for a node that has failed before its broker was open.
func (a *app) awaitFailure(ctx context.Context, failure error) Exit {
	if a.NoOnFailure {
		return a.exitForFailure(failure)
	}
	select {
	case err := <-a.failed:
		return a.exitForFailure(err)
	case <-ctx.Done():
		return Exit{Reason: Killed}
	case <-time.After(time.Minute):
		return Exit{Reason: Refused, Text: "I49 the node has failed, and OnFailure was not called"}
	}
}

func (a *app) endAfterFailure(ctx context.Context, failure error) Exit {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := a.broker.Enqueue(ctx, DeadLetters, bourse.Message{}); !a.hasFailed(err) || a.broker.Health().Live {
		a.wrongf("I49 after a failure a publish returns %v, and the health is %+v", err, a.broker.Health())
	}
	_ = a.shutDown(Shutdown) // it returns the failure
	return a.exitForFailure(failure)
}

// exitForFailure ends the process at once, since the directory may stay locked.
func (a *app) exitForFailure(failure error) Exit {
	exit := Exit{Reason: BadData, Text: failure.Error()}
	a.env.Exit(exit)
	return exit
}
