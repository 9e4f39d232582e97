package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// These flows are submitted on order, and each is the subject of one fault. The drawn graphs of flows.go run beside them.

const (
	steps, stepsDead = "steps", "steps-dead"

	storedJobs  = 5         // of an open batch; it gets as many again before it is closed
	resultBytes = 4<<10 - 2 // and two quotes
	// blockedStarts is more than the calls that a client of package remote has in flight.
	blockedStarts = 300
)

// task says what the handler of a step does.
type task struct {
	Number      int
	ResultBytes int
	Rejects     bool
}

var taskKind = bourse.Kind[task]{Name: "task", Queue: steps}

func stepQueues() []bourse.Declaration {
	q := lasting(steps, "")
	q.DeadLetter.RoutingKey = stepsDead // the parking queue is replayed all the time
	return []bourse.Declaration{q, lasting(stepsDead, "")}
}

func (a *app) runTasks(ctx context.Context) {
	handle := func(_ context.Context, d *bourse.Delivery) error {
		t, err := taskKind.Decode(d.Message)
		a.expect("Decode", err)
		if t.Rejects {
			return bourse.Reject(errPlanned)
		}
		return d.SetResult(fmt.Appendf(nil, "%q", strings.Repeat("r", t.ResultBytes)))
	}
	a.keepCalling(ctx, "Work on "+steps, func() error {
		return a.broker.Work(ctx, steps, handle, bourse.WorkOptions{Concurrency: 4, Grace: grace})
	})
}

func batchOf(number int) flow.Flow { return flow.Flow{ID: fmt.Sprint("batch", number)} }

// addTasks returns a batch with so many jobs, between which it pauses. It leaves it to Add when they are stored.
func (a *app) addTasks(ctx context.Context, f flow.Flow, jobs int, pause time.Duration, taskOf func(int) task) (*flow.Batch, error) {
	batch, err := flow.NewBatch(a.broker, f)
	for i := 0; i < jobs && err == nil; i++ {
		err = batch.Add(ctx, flow.NewJob(taskKind, taskOf(i)))
		if i == 0 && err == nil {
			err = batch.Flush(ctx)
		}
		sleep(ctx, pause)
	}
	return batch, err
}

func plainTask(i int) task { return task{Number: i} }

// openBatch stores the first jobs of a batch. With a duration it is a slow loop, which takes that long and then closes the batch.
func (a *app) openBatch(ctx context.Context, order Order) error {
	if order.Duration > 0 {
		batch, err := a.addTasks(ctx, batchOf(order.Count), 2*storedJobs, order.Duration/(2*storedJobs), plainTask)
		if err != nil {
			return err
		}
		return batch.Close(ctx)
	}
	return retry(ctx, func() error {
		batch, err := a.addTasks(ctx, batchOf(order.Count), storedJobs, 0, plainTask)
		if err != nil {
			return err
		}
		return batch.Flush(ctx)
	})
}

// closeBatch submits a batch again with all its jobs, as a program does after a crash. They must all succeed.
func (a *app) closeBatch(ctx context.Context, number int) error {
	var status flow.Status
	err := retry(ctx, func() error {
		batch, err := a.addTasks(ctx, batchOf(number), 2*storedJobs, 0, plainTask)
		if err == nil {
			err = batch.Close(ctx)
		}
		if err == nil {
			status, err = flow.Wait(ctx, a.broker, batch.ID())
		}
		return err
	})
	if err == nil && (status.State != flow.Done || status.Counts.Done != 2*storedJobs) {
		return fmt.Errorf("I1 the batch has ended as %+v", status)
	}
	return err
}

// stickBatch runs a batch whose results exceed the memory limit, and which one rejected job keeps from ending.
func (a *app) stickBatch(ctx context.Context, number int) error {
	jobs := int(a.Plan.MemoryLimit/resultBytes) + 10
	f := batchOf(number)
	f.Retention = time.Second // its results would make every later snapshot large
	taskOf := func(i int) task { return task{Number: i, ResultBytes: resultBytes, Rejects: i == 0} }
	err := retry(ctx, func() error {
		batch, err := a.addTasks(ctx, f, jobs, 0, taskOf)
		if err != nil {
			return err
		}
		return batch.Close(ctx)
	})
	if err != nil {
		return err
	}
	return retry(ctx, func() error {
		status, err := flow.Get(ctx, a.broker, f.ID)
		if err == nil && status.Counts != (flow.Counts{Total: jobs, Done: jobs - 1, Dead: 1}) {
			return fmt.Errorf("the batch stays at %+v", status.Counts)
		}
		return err
	})
}

func (a *app) cancelBatch(ctx context.Context, number int) error {
	return retry(ctx, func() error {
		err := flow.Cancel(ctx, a.broker, batchOf(number).ID)
		if errors.Is(err, bourse.ErrNotFound) { // an attempt with an unknown outcome has succeeded
			return nil
		}
		return err
	})
}

// blockStarts starts many flows while the memory is full. The long job must still be able to save its progress.
func (a *app) blockStarts(ctx context.Context) error {
	blocked, cancel := context.WithCancel(ctx)
	var starts sync.WaitGroup
	defer starts.Wait()
	defer cancel()
	for i := range blockedStarts {
		starts.Go(func() {
			_, err := flow.Start(blocked, a.broker, flow.Flow{Steps: []flow.Step{flow.NewStep("only", taskKind, plainTask(i))}})
			a.expect("flow.Start", err)
		})
	}
	sleep(ctx, time.Second)
	saving, cancelSaving := context.WithTimeout(ctx, 20*time.Second)
	defer cancelSaving()
	err := a.held.Load().SaveProgress(saving, bourse.Progress{Done: 1})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("I21 SaveProgress waits behind blocked calls: %w", err)
	}
	a.expect("SaveProgress", err)
	return nil
}
