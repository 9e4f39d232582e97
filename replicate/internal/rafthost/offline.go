package rafthost

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// OfflineFunc uses a Dragonboat that belongs to no node. ctx ends if the disk fails.
type OfflineFunc func(ctx context.Context, host *dragonboat.NodeHost) error

// RunOffline starts Dragonboat without a node, calls use, and closes Dragonboat, which closes store. If the disk fails under Dragonboat,
// it returns that error at once. Dragonboat then cannot be closed, so the directory may stay locked until the process ends.
func RunOffline(ctx context.Context, hc config.NodeHostConfig, store *raftlog.Store, log *slog.Logger, use OfflineFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(firstResult, 1)
	h := &Host{faults: Faults{Failure: result}}
	hc.Expert.FS = guardedFS{FS: datadir.DragonboatFS, host: h}
	hc.Expert.LogDBFactory = guardedLog{Store: store, host: h, steps: stepTrimmer{}}
	host, err := NewNodeHost(hc, store, log)
	if err != nil {
		return err
	}
	h.running.Store(true)
	// A failure ends the goroutine that it strikes, which must not be the caller's. This one is waited for, unless the disk fails.
	go func() { result.set(useAndClose(ctx, host, use)) }()
	return <-result
}

func useAndClose(ctx context.Context, host *dragonboat.NodeHost, use OfflineFunc) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = datadir.StartError(fmt.Errorf("raft library: %v", p))
		}
	}()
	defer host.Close()
	return use(ctx, host)
}

// firstResult keeps the first of the errors that end RunOffline. Its capacity is 1.
type firstResult chan error

func (r firstResult) set(err error) {
	select {
	case r <- err:
	default:
	}
}

// Fail implements Failure.
func (r firstResult) Fail(cause error) { r.set(&DiskError{cause}) }

// Abandon implements Failure.
func (r firstResult) Abandon(cause error) {
	r.Fail(cause)
	runtime.Goexit()
}

// DiskError is the error of RunOffline for a disk that has failed under Dragonboat.
type DiskError struct{ error }

// Unwrap returns the cause.
func (e *DiskError) Unwrap() error { return e.error }
