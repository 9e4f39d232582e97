package jobtest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/finished"
)

type waited struct {
	bourse.Status
	err error
}

// doneWatcher is a context that reports when Wait first calls its Done. By then an in-process broker has registered the wait, and any other
// is about to.
type doneWatcher struct {
	context.Context
	asked chan struct{}
}

func (w doneWatcher) Done() <-chan struct{} {
	select {
	case w.asked <- struct{}{}:
	default:
	}
	return w.Context.Done()
}

// wait starts a Wait at each broker.
func (c *callers) wait(queue, id string) <-chan waited {
	all := make(chan waited, len(c.all))
	for _, b := range c.all {
		ctx := doneWatcher{c.ctx, make(chan struct{}, 1)}
		go func() { // ends with c.ctx
			s, err := b.Wait(ctx, queue, id)
			all <- waited{s, err}
		}()
		receive(c, ctx.asked)
	}
	return all
}

// ends checks that the Wait at each broker returns a state, or one of errs.
func (c *callers) ends(all <-chan waited, state bourse.JobState, errs ...error) {
	c.Helper()
	for range c.all {
		got := receive(c, all)
		matches := len(errs) == 0 && got.err == nil
		for _, err := range errs {
			matches = matches || errors.Is(got.err, err)
		}
		require.True(c, matches, "the error is %v, want one of %v", got.err, errs)
		require.Equal(c, state, got.State)
	}
}

func waitForEachEnd(c *callers) {
	c.withDeadLetters(bourse.Queue{Status: forAnHour, Shards: 2})
	for state, end := range map[bourse.JobState]func(*bourse.Delivery) error{
		bourse.JobDone:      (*bourse.Delivery).Ack,
		bourse.JobDead:      func(d *bourse.Delivery) error { return d.Reject("no") },
		bourse.JobCancelled: func(d *bourse.Delivery) error { return c.next().Abort(c.ctx, c.q, d.ID) },
	} {
		id := c.enqueue(c.q, bourse.Message{})
		all := c.wait(c.q, id)
		require.NoError(c, c.get(c.q).Nack())
		c.ready(c.q, 1)
		require.Empty(c, all, "a retry is no end")
		require.NoError(c, end(c.get(c.q)))
		c.ends(all, state)
		s, err := c.next().Wait(c.ctx, c.q, id)
		require.NoError(c, err)
		require.Equal(c, state, s.State, "a job that has ended")
	}
}

func waitForJobThatCannotEnd(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour}, bourse.Queue{Name: c.r})
	_, err := c.next().Wait(c.ctx, c.q, "unheard of")
	require.ErrorIs(c, err, bourse.ErrNotFound)
	_, err = c.next().Wait(c.ctx, c.r, c.enqueue(c.r, bourse.Message{}))
	c.invalid(err, "Queue.Status")

	id := c.enqueue(c.q, bourse.Message{})
	brief, cancel := context.WithTimeout(c.ctx, 20*time.Millisecond)
	defer cancel()
	_, err = c.next().Wait(brief, c.q, id)
	require.ErrorIs(c, err, context.DeadlineExceeded)

	all := c.wait(c.q, id)
	_, err = c.next().Purge(c.ctx, c.q)
	require.NoError(c, err)
	c.ends(all, "", bourse.ErrNotFound)

	all = c.wait(c.q, c.enqueue(c.q, bourse.Message{}))
	require.NoError(c, c.next().Update(c.ctx, bourse.Queue{Name: c.q}))
	c.ends(all, "", bourse.ErrInvalid)

	require.NoError(c, c.next().Update(c.ctx, bourse.Queue{Name: c.q, Status: forAnHour}))
	all = c.wait(c.q, c.enqueue(c.q, bourse.Message{}))
	require.NoError(c, c.next().Delete(c.ctx, bourse.Queue{Name: c.q}))
	c.ends(all, "", bourse.ErrQueueGone, bourse.ErrNotFound) // the latter if the deletion came first
}

func waitForTypedResult(c *callers) {
	c.withDeadLetters(bourse.Queue{Status: forAnHour})
	parse := bourse.ResultKind[string, int]{Kind: bourse.Kind[string]{Name: "parse", Queue: c.q}}
	c.work(c.q, bourse.Mux(parse.Handle(func(_ context.Context, text string, d *bourse.Delivery) (int, error) {
		if text == "" {
			return 0, d.Ack()
		}
		return strconv.Atoi(text)
	})), bourse.WorkOptions{})
	n, err := parse.Call(c.ctx, c.next(), "17")
	require.NoError(c, err)
	require.Equal(c, 17, n)

	_, err = parse.With(bourse.Message{ID: "bad", MaxRetries: 1}).Call(c.ctx, c.next(), "x")
	var failed *bourse.JobError
	require.ErrorAs(c, err, &failed)
	require.EqualError(c, err, `bourse: job "bad" is dead: delivery_limit: strconv.Atoi: parsing "x": invalid syntax`)

	_, err = parse.Call(c.ctx, c.next(), "")
	require.ErrorIs(c, err, bourse.ErrNoResult)
	_, err = bourse.ResultKind[string, string](parse).Call(c.ctx, c.next(), "1")
	require.ErrorContains(c, err, "decode the result")
}

func finishedPagesAndFilters(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Shards: 3, Status: bourse.StatusMemory{Window: time.Hour, List: true}})
	kinds := []bourse.Kind[int]{{Name: "even", Queue: c.q}, {Name: "odd", Queue: c.q}}
	want := map[string]string{}
	for i := range 7 {
		id, err := kinds[i%2].Enqueue(c.ctx, c.next(), i)
		require.NoError(c, err)
		shard, state := c.find(c.q, id).Shard, bourse.JobCancelled
		require.Contains(c, shard, c.q)
		result := ""
		if i < 5 {
			d := c.get(c.q)
			require.NoError(c, errors.Join(d.SetResult(d.Body), d.AckSync(c.ctx)))
			state = bourse.JobDone
			result = string(d.Body)
		} else {
			require.NoError(c, c.next().Abort(c.ctx, c.q, id))
		}
		want[id] = fmt.Sprint(kinds[i%2].Name, state, result, shard)
	}
	list := func(opts finished.Options) map[string]string {
		got := map[string]string{}
		for more := true; more; more = opts.After != "" {
			page, err := finished.List(c.ctx, c.next(), c.q, opts)
			require.NoError(c, err)
			require.LessOrEqual(c, len(page.Jobs), opts.Limit)
			for i, j := range page.Jobs {
				require.NotContains(c, got, j.ID)
				require.False(c, i > 0 && j.Status.Since.After(page.Jobs[i-1].Status.Since.Add(time.Second)), "newest first")
				got[j.ID] = fmt.Sprint(j.Kind, j.Status.State, string(j.Status.Result), j.Status.Shard)
			}
			opts.After = page.Next
		}
		return got
	}
	for _, limit := range []int{1, 2, 7, backend.MaxFinished} {
		require.Equal(c, want, list(finished.Options{Limit: limit}))
	}
	require.Len(c, list(finished.Options{Limit: 2, Kind: "odd"}), 3)
	require.Len(c, list(finished.Options{Limit: 2, Kind: "even", State: bourse.JobDone}), 3)
	require.Empty(c, list(finished.Options{Limit: 2, State: bourse.JobDead}))
}

func invalidFinishedQuery(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	for field, opts := range map[string]finished.Options{
		"Queue.Status.List": {}, "FinishedOptions.State": {State: bourse.JobRunning},
		"FinishedOptions.Limit": {Limit: backend.MaxFinished + 1}, "FinishedOptions.After": {After: "1.2.3x"},
	} {
		_, err := finished.List(c.ctx, c.next(), c.q, opts)
		c.invalid(err, field)
	}
	c.invalid(c.next().Declare(c.ctx, bourse.Queue{Name: c.r, Status: bourse.StatusMemory{List: true}}), "Queue.Status.List")
}
