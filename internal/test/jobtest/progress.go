package jobtest

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func (c *callers) progressIs(d *bourse.Delivery, want bourse.Progress) {
	c.Helper()
	got, err := d.Progress(c.ctx)
	require.NoError(c, err)
	require.Equal(c, want, got)
}

var half = bourse.Progress{Done: 5, Total: 10, Checkpoint: bytes.Repeat([]byte{7}, bourse.MaxCheckpointBytes)}

func nextAttemptResumesProgress(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	steps := make(chan int64, 16)
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		p, err := d.Progress(ctx)
		if err != nil || p.Done == 3 {
			return err
		}
		steps <- p.Done
		return errors.Join(d.SaveProgress(ctx, bourse.Progress{Done: p.Done + 1}), errors.New("interrupted"))
	}, bourse.WorkOptions{})
	s, err := c.next().Wait(c.ctx, c.q, c.enqueue(c.q, bourse.Message{}))
	require.NoError(c, err)
	require.Equal(c, []any{bourse.JobDone, 4, 3}, []any{s.State, s.Attempt, len(steps)})
	require.Equal(c, []int64{0, 1, 2}, []int64{<-steps, <-steps, <-steps})
}

func statusAndBrowseShowProgress(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	id := c.enqueue(c.q, bourse.Message{})
	d := c.get(c.q)
	c.progressIs(d, bourse.Progress{})
	require.NoError(c, d.SaveProgress(c.ctx, half))
	c.statusIs(c.q, id, bourse.Status{State: bourse.JobRunning, Attempt: 1, Progress: half})
	require.Equal(c, half, c.find(c.q, id).Progress)
	c.invalid(d.SaveProgress(c.ctx, bourse.Progress{Checkpoint: make([]byte, bourse.MaxCheckpointBytes+1)}), "Progress.Checkpoint")
	c.invalid(d.SaveProgress(c.ctx, bourse.Progress{Done: -1}), "Progress.Done")
	c.invalid(d.SaveProgress(c.ctx, bourse.Progress{Total: -1}), "Progress.Total")
	require.NoError(c, d.AckSync(c.ctx))
	require.ErrorIs(c, d.SaveProgress(c.ctx, half), bourse.ErrUnknownDelivery)
	c.statusIs(c.q, id, bourse.Status{State: bourse.JobDone, Attempt: 1})
}

func staleAttemptSavesNoProgress(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	c.enqueue(c.q, bourse.Message{Transient: true})
	late := c.get(c.q)
	require.NoError(c, late.SaveProgress(c.ctx, half))
	require.NoError(c, late.Extend(time.Nanosecond))
	c.ready(c.q, 1)
	next := c.get(c.q)
	require.ErrorIs(c, late.SaveProgress(c.ctx, bourse.Progress{Done: 1}), bourse.ErrStaleDelivery)
	_, err := late.Progress(c.ctx)
	require.ErrorIs(c, err, bourse.ErrStaleDelivery)
	c.progressIs(next, half)
}

func progressSurvivesReplay(c *callers) {
	c.withDeadLetters(bourse.Queue{})
	id := c.enqueue(c.q, bourse.Message{})
	d := c.get(c.q)
	require.NoError(c, d.SaveProgress(c.ctx, half))
	require.NoError(c, d.Reject("bad row"))
	c.ready(c.r, 1)
	dead := c.find(c.r, id)
	require.Equal(c, half, dead.Progress)
	require.NoError(c, c.next().Edit(c.ctx, dead.Locator, func(m *bourse.Message) error { m.Body = []byte("fixed"); return nil }))
	_, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
	require.NoError(c, err)
	c.progressIs(c.get(c.q), half)
}

func newArgumentsResetProgress(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting}})
	c.enqueue(c.q, bourse.Message{ID: "job"})
	d := c.get(c.q)
	require.NoError(c, d.SaveProgress(c.ctx, half))
	require.NoError(c, d.Release(0))
	c.ready(c.q, 1)
	require.True(c, c.submit(c.q, bourse.Message{ID: "job"}))
	c.progressIs(c.get(c.q), bourse.Progress{})
}
