package replicaset

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// This file keeps the queues that steps wait for, where the flows are in another log. See internal/machine/flowwaiters.go.

// mayHaveSteps reports whether a queue exists, and a deletion under a condition has to seal it in the log of the flows.
func (rs *Set) mayHaveSteps(id model.QueueID) bool {
	def, ok := rs.env.Routes.Load().QueueByID(id)
	return ok && !def.Transient && rs.SeparateLogs
}

// SealFlows makes the flows refuse new steps for queues that are sealed or ending. The error matches ErrNotEmpty if steps wait for one of
// them. done has the queues that are sealed there or may be, even after an error.
func (rs *Set) SealFlows(ctx context.Context, seals []topology.Seal) (done []topology.Seal, _ error) {
	seals = slices.DeleteFunc(slices.Clone(seals), func(s topology.Seal) bool { return !rs.mayHaveSteps(s.Queue) })
	if len(seals) == 0 {
		return nil, nil
	}
	parking := rs.Of(model.ParkingID)
	if parking == nil {
		return nil, engine.ErrNoQuorum
	}
	if err := parking.Log.AwaitCurrent(ctx); err != nil { // without a quorum there, the reports below would never arrive
		return nil, err
	}
	for _, s := range seals { // the flows must know of a step that has just died, or whose job was saved for a retry
		if r := rs.Of(s.Queue); r != nil {
			if err := r.Flows.AwaitReported(ctx, s.Queue); err != nil {
				return nil, err
			}
		}
	}
	a, err := parking.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
		return machine.AppendFlowSeal(dst, at, seals)
	})
	if err == nil && a.Code > machine.AnswerNumber {
		return nil, machine.AwaitedError(rs.env.QueueName(model.QueueID(a.Code - machine.AnswerNumber)))
	}
	return seals, err
}

// UnsealFlows removes the seals of queues that were deleted or have a higher revision by now. After an error, the next submitter of a step
// for such a queue removes its seal.
func (rs *Set) UnsealFlows(ctx context.Context, seals []topology.Seal) error {
	parking := rs.Of(model.ParkingID)
	if len(seals) == 0 || parking == nil {
		return nil
	}
	_, err := parking.Log.Call(ctx, commandlog.LazilyEvenIfFull, func(dst []byte, at model.Instant) []byte {
		return machine.AppendFlowUnseal(dst, at, seals)
	})
	return err
}

// BreakSeals makes the deletions fail that have sealed queues in the log of the flows, unless they have succeeded already.
func (rs *Set) BreakSeals(ctx context.Context, seals []topology.Seal) error {
	if err := rs.Unseal(ctx, seals); err != nil {
		return err
	}
	return rs.UnsealFlows(ctx, seals)
}

// keepForFlows cancels the deletion of an ending queue if steps wait for it. Otherwise it seals the queue in the log of the flows.
func (rs *Set) keepForFlows(ctx context.Context, r *replica.Replica, seal topology.Seal) (kept bool, _ error) {
	seals := []topology.Seal{seal}
	_, err := rs.SealFlows(ctx, seals)
	if errors.Is(err, engine.ErrNotEmpty) {
		_, err = r.Log.Call(ctx, commandlog.DurablyEvenIfFull, func(dst []byte, at model.Instant) []byte {
			return machine.AppendKeepQueue(dst, at, seal.Queue)
		})
		if err == nil {
			err = rs.Unseal(ctx, seals) // another node may be about to delete the queue
		}
		return true, err
	}
	if err == nil {
		err = r.Log.AwaitCurrent(ctx)
	}
	if err != nil {
		return false, err
	}
	life, err := r.Queues.Lifetime(ctx, seal.Queue)
	if err == nil && life.Ending == machine.DeleteNone { // the last step has just arrived
		return true, rs.BreakSeals(ctx, seals)
	}
	return false, err
}
