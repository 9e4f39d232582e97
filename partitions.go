package bourse

import (
	"context"
	"iter"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/internal/machine"
)

// This file makes one name serve for the queues of Queue.Shards. The code calls those queues partitions, and the queue that was declared
// the whole, since a shard is a log with its machine here. See internal/machine/partitions.go.

// Limits of a queue with Shards.
const (
	MaxShards      = 256
	MaxShardedName = 238 // bytes of its name; lower than MaxNameBytes, because the names of its shards are longer
)

// ShardName returns the name of one shard of a queue with Queue.Shards, from 0 to Shards-1: bourse.shard.orders.3 is the
// fourth of orders. A shard is a queue like any other for the calls that consume, look or steer, such as Subscribe, Work
// and Pause. It cannot be declared, updated, bound or deleted by itself. A message that is published to this name goes
// to that shard whatever its key, and is out of order with the others of its key.
func ShardName(queue string, shard int) string { return machine.PartitionName(queue, shard) }

// nextPartition continues the Browse of a whole in its next partition. It returns false if there is none, or after an error.
func (w *browsing) nextPartition(ctx context.Context) (more bool, err error) {
	if !w.queue.IsWhole() {
		return false, nil
	}
	whole := w.b.topology.Load().Whole(w.queue.Name)
	if whole == nil || !whole.Has(w.queue.ID) {
		return false, ErrQueueGone
	}
	if !whole.Has(w.queue.ID + 1) {
		return false, nil
	}
	w.after, w.end = machine.FirstPosition(machine.StateReady), 0
	if w.queue, w.shard, err = w.b.partition(whole.Name, w.queue.ID+1); err == nil {
		err = w.shard.current(ctx)
	}
	return err == nil, err
}

// browseFromNow is browse without the messages that come to a later partition of a whole while it is in an earlier one.
func (b *node) browseFromNow(ctx context.Context, queue string, opts BrowseOptions) iter.Seq2[*Browsed, error] {
	return func(yield func(*Browsed, error) bool) {
		all, err := b.findAllMessages(ctx, queue)
		if err != nil {
			yield(nil, err)
			return
		}
		whole, end := all[0].def.IsWhole(), markOfWhole(all)
		for m, err := range b.browse(ctx, queue, opts) {
			if (m == nil || !whole || end.Covers(m.Locator)) && !yield(m, err) {
				return
			}
		}
	}
}

// markOfWhole returns the Mark of these partitions: the id of the first, and the last seq of each, with dots between.
func markOfWhole(all []located) Mark {
	text := strconv.AppendUint(nil, uint64(all[0].def.ID), 10)
	for _, q := range all {
		text = strconv.AppendUint(append(text, '.'), q.shard.lastSeq(q.def.ID), 10)
	}
	return Mark{Shards: string(text)}
}

// of returns the part of m for the queue with an id. In the mark of another whole that lies before all messages.
func (m Mark) of(id queueID) Mark {
	if m.Shards == "" {
		return m
	}
	first, rest, _ := strings.Cut(m.Shards, ".")
	at, _ := strconv.ParseUint(first, 10, 64)
	for text := range strings.SplitSeq(rest, ".") {
		if seq, err := strconv.ParseUint(text, 10, 63); queueID(at) == id && err == nil {
			return Mark{Seq: seq}
		}
		at++
	}
	return Mark{}
}

// arrivalsOfWhole is arrivals over all partitions. Its token has theirs, with dots between.
func (b *node) arrivalsOfWhole(ctx context.Context, w *machine.Whole, after string, limit int) (all Arrivals, err error) {
	tokens, bytes := strings.Split(after, "."), 0
	if len(tokens) != w.Partitions { // the first call, or another queue of that name
		tokens = slices.Repeat(tokens[:1], w.Partitions)
	}
	for i := range tokens {
		a, err := b.arrivals(ctx, ShardName(w.Name, i), tokens[i], limit)
		if err != nil {
			return Arrivals{}, err
		}
		for _, m := range a.Messages {
			m.Locator.Queue, bytes = w.Name, bytes+len(m.Body)
		}
		tokens[i], all.Messages, all.Missed = a.Next, append(all.Messages, a.Messages...), all.Missed+a.Missed
		slices.SortStableFunc(all.Messages, func(x, y *Browsed) int { return x.EnqueuedAt.Compare(y.EnqueuedAt) })
		for len(all.Messages) > limit || len(all.Messages) > 1 && bytes-len(all.Messages[0].Body) >= mostArrivalBytes {
			bytes -= len(all.Messages[0].Body)
			if all.Messages = slices.Delete(all.Messages, 0, 1); after != "" {
				all.Missed++
			}
		}
	}
	all.Next = strings.Join(tokens, ".")
	return all, nil
}

// namedStats returns the figures of a result of Topology.Named.
func (b *node) namedStats(def *machine.QueueDef, now instant) (QueueStats, bool) {
	if !def.IsWhole() {
		return b.queueStats(def.ID, now)
	}
	parts := make([]QueueStats, def.Shards)
	for i := range parts {
		var ok bool
		if parts[i], ok = b.queueStats(def.ID+queueID(i), now); !ok {
			return QueueStats{}, false
		}
	}
	return sumOf(def.Name, parts), true
}

// sumOf returns the figures of a whole, as QueueStats.Shards describes them.
func sumOf(name string, parts []QueueStats) QueueStats {
	whole := QueueStats{Name: name, Shards: parts, Paused: true, HeldUntil: parts[0].HeldUntil}
	sum := reflect.ValueOf(&whole).Elem()
	for i := range parts {
		s, oldest := &parts[i], whole.Oldest
		for f, part := 0, reflect.ValueOf(s).Elem(); f < sum.NumField(); f++ {
			if total := sum.Field(f); total.CanInt() {
				total.SetInt(addCapped(total.Int(), part.Field(f).Int()))
			} else if total.CanUint() {
				total.SetUint(total.Uint() + part.Field(f).Uint())
			}
		}
		whole.Oldest, whole.Paused = max(oldest, s.Oldest), whole.Paused && s.Paused
		if s.HeldUntil.Before(whole.HeldUntil) {
			whole.HeldUntil = s.HeldUntil
		}
		for level, l := range s.Levels { // their number may differ while an Update is under way
			if level == len(whole.Levels) {
				whole.Levels = append(whole.Levels, LevelStats{})
			}
			whole.Levels[level].Ready += l.Ready
			whole.Levels[level].Oldest = max(whole.Levels[level].Oldest, l.Oldest)
		}
	}
	whole.Leader, whole.Shard, whole.Epoch = 0, 0, 0
	return whole
}

// addCapped adds two numbers that are not negative. Limits may be as high as the type allows.
func addCapped(a, b int64) int64 { return a + min(b, math.MaxInt64-a) }
