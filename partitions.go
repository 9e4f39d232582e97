package bourse

import "github.com/boursemq/bourse/internal/machine"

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
