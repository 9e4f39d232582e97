package replicaset

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
)

func (m *clusterNode) LowOnSpace() bool {
	node, ok := m.node.(logapi.Limited)
	return ok && node.Scarce()
}

func (m *clusterNode) DiskFullErr() error {
	if node, ok := m.node.(logapi.Limited); ok {
		return node.Degraded()
	}
	return nil
}

func (m *clusterNode) UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error {
	if _, limited := m.node.(logapi.Limited); !limited {
		return wait(ctx)
	}
	for ctx = m.env.Guard.Shield(ctx); ; {
		try, cancel := context.WithCancel(ctx)
		stop := m.env.Clock.AfterFunc(m.node.Lease(), cancel)
		err := wait(try)
		late := try.Err() != nil
		stop()
		cancel()
		if err == nil || !late || ctx.Err() != nil {
			return err
		}
		if full := m.DiskFullErr(); full != nil {
			return errtext.Errorf("%w: %w", engine.ErrNoQuorum, full)
		}
	}
}
