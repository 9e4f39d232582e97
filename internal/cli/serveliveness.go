package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// maxLivenessFailures is the number of failed checks in a row, a second apart, that end serve. One is not enough, since a reload may
// just have closed a virtual host.
const maxLivenessFailures = 10

// watchLiveness reports a broker that needs a restart, until ctx ends. Docker and systemd restart only a process that exits.
func (cfg *serveConfig) watchLiveness(ctx context.Context, s Served) <-chan error {
	if s.Failure != nil {
		return watchFailure(ctx, s.Failure)
	}
	dead := make(chan error, 1)
	go func() {
		failures := 0
		for pause(ctx, time.Second) {
			err := cfg.checkLiveness(s.Broker)
			if err == nil {
				failures = 0
				continue
			}
			failures++
			if failures == maxLivenessFailures {
				dead <- err
				return
			}
		}
	}()
	return dead
}

// watchFailure is watchLiveness for a node. It reports nil, since the broker's Shutdown returns the failure.
func watchFailure(ctx context.Context, failure func() error) <-chan error {
	dead := make(chan error, 1)
	go func() { // It ends with ctx, and nothing waits for it.
		for pause(ctx, time.Second) {
			if failure() != nil {
				dead <- nil
				return
			}
		}
	}()
	return dead
}

// checkLiveness returns an error if root or the broker of any virtual host is not live.
func (cfg *serveConfig) checkLiveness(root *bourse.Broker) error {
	brokers := []*bourse.Broker{root}
	if d := cfg.definitions.deployment; d != nil {
		for _, v := range d.VHosts() {
			brokers = append(brokers, v.Broker)
		}
	}
	for _, b := range brokers {
		if h := backend.HealthOf(b); !h.Live {
			return fmt.Errorf("not live: %s", h.WhyNotReady)
		}
	}
	return nil
}
