package replicaset

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
)

func (m *clusterNode) LowOnSpace() bool { return m.node.Scarce() }

func (m *clusterNode) DiskFullErr() error { return m.node.Degraded() }

func (m *clusterNode) UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error {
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
