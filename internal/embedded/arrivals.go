package embedded

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// maxArrivalBytes limits the bodies that one call of Arrivals returns. The message that exceeds it is the oldest one returned.
const maxArrivalBytes = 64 << 20

// arrivalsToken is the format of Arrivals.Next: the ID of the queue, and then the replica.ArrivalPosition of the queue and of its overlay.
const arrivalsToken = "a%x-%x-%x-%x-%x"

func (b *Broker) Arrivals(ctx context.Context, queue, after string, limit int) (a backend.Arrivals, err error) {
	var id uint64
	var was, now [2]replica.ArrivalPosition
	if _, err := fmt.Sscanf(after, arrivalsToken, &id, &was[0].Seq, &was[0].Count, &was[1].Seq, &was[1].Count); err != nil && after != "" {
		return a, engine.Invalid("after", "is %.80q, which is not the Next of an earlier call", after)
	}
	def, base, err := b.findMessages(ctx, queue, 0)
	if w := shardedIn(err); w != nil {
		return b.arrivalsOfShards(ctx, w, after, limit)
	} else if err != nil {
		return a, err
	}
	var total uint64
	for i, r := range []*replica.Replica{base, b.Replicas.Overlay(def.ID)} {
		if r == nil {
			continue
		}
		if id != uint64(def.ID) { // the queue was recreated
			was[i] = replica.ArrivalPosition{}
		}
		got, err := r.Arrivals.Newest(ctx, replica.ArrivalsRequest{Queue: def.ID, After: was[i], Limit: limit, Bytes: maxArrivalBytes})
		if err != nil {
			return a, err
		}
		now[i] = got.Now
		total = total + got.Count
		a.Messages = append(a.Messages, got.Messages...)
	}
	slices.Reverse(a.Messages)
	slices.SortStableFunc(a.Messages, byArrival)
	a.Messages = a.Messages[max(0, len(a.Messages)-limit):]
	if after != "" {
		a.Missed = total - min(total, uint64(len(a.Messages)))
	}
	a.Next = fmt.Sprintf(arrivalsToken, uint64(def.ID), now[0].Seq, now[0].Count, now[1].Seq, now[1].Count)
	return a, b.CheckOpen()
}

// arrivalsOfShards merges the arrivals of all shards. Its token is their tokens, joined by dots.
func (b *Broker) arrivalsOfShards(
	ctx context.Context, w *topology.ShardedQueue, after string, limit int,
) (all backend.Arrivals, err error) {
	tokens, bytes := strings.Split(after, "."), 0
	if len(tokens) != w.Shards { // the first call, or the queue was recreated
		tokens = slices.Repeat(tokens[:1], w.Shards)
	}
	for i := range tokens {
		a, err := b.Arrivals(ctx, model.ShardName(w.Name, i), tokens[i], limit)
		if err != nil {
			return backend.Arrivals{}, err
		}
		for j := range a.Messages {
			bytes += len(a.Messages[j].Message.Body)
		}
		tokens[i] = a.Next
		all.Messages = append(all.Messages, a.Messages...)
		all.Missed = all.Missed + a.Missed
		slices.SortStableFunc(all.Messages, byArrival)
		for len(all.Messages) > limit || len(all.Messages) > 1 && bytes-len(all.Messages[0].Message.Body) >= maxArrivalBytes {
			bytes -= len(all.Messages[0].Message.Body)
			all.Messages = slices.Delete(all.Messages, 0, 1)
			if after != "" {
				all.Missed++
			}
		}
	}
	all.Next = strings.Join(tokens, ".")
	return all, nil
}

func byArrival(x, y backend.Browsed) int {
	return cmp.Compare(x.Entry.Arrived+x.Offset, y.Entry.Arrived+y.Offset)
}
