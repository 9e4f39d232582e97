package model

import (
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

const (
	// MaxShards is the highest Settings.Shards.
	MaxShards = 256
	// MaxShardedNameBytes is the longest name of a sharded queue, which leaves room for the names of its shards.
	MaxShardedNameBytes = route.MaxNameBytes - len(shardPrefix) - len(".255")

	shardPrefix = "bourse.shard."
)

// ShardName returns the name of shard i of a queue, counted from 0. Keys are hashed with that name, so it is part of the format.
func ShardName(whole string, i int) string {
	return shardPrefix + whole + "." + strconv.Itoa(i)
}

// IsShard reports whether d are the settings of one shard.
func (d *Settings) IsShard() bool {
	return d.Shards != 0 && strings.HasPrefix(d.Name, shardPrefix)
}

// IsSharded reports whether d are the settings of a sharded queue as a whole.
func (d *Settings) IsSharded() bool { return d.Shards != 0 && !d.IsShard() }

// DeclaredName returns the name by which the queue was declared. For a shard, that is the name of the sharded queue.
func (d *Settings) DeclaredName() string {
	if d.Shards == 0 {
		return d.Name
	}
	return DeclaredName(d.Name)
}

// DeclaredName returns the declared name of the queue that a name is a shard of, or else the name itself.
func DeclaredName(name string) string {
	rest, ok := strings.CutPrefix(name, shardPrefix)
	if dot := strings.LastIndexByte(rest, '.'); ok && dot >= 0 {
		return rest[:dot]
	}
	return name
}

// ShardName returns the name of a shard, and "" for any other queue.
func (d *Settings) ShardName() string {
	if d.Shards == 0 {
		return ""
	}
	return d.Name
}

// ValidateStored is Validate for settings that may be those of a shard or of a delay queue.
func (d Settings) ValidateStored() *engine.InvalidError {
	if d.IsDelayQueue() && d.Equal(DelayQueue(d.DeadLetter.Exchange, d.Expires != 0)) {
		return route.ValidateExchangeName("Exchange.Name", d.DeadLetter.Exchange)
	}
	d.Name = d.DeclaredName()
	return d.ValidateUpdate()
}

// validateShards refuses settings that would let one shard be deleted without the others, or would put all shards into one log.
func (d Settings) validateShards() *engine.InvalidError {
	switch {
	case d.Shards == 0:
	case d.Shards < 0 || d.Shards > MaxShards:
		return engine.Invalid("Queue.Shards", "is %d, want 0 to %d", d.Shards, MaxShards)
	case len(d.DeclaredName()) > MaxShardedNameBytes:
		return engine.Invalid("Queue.Name", "has %d bytes, the limit with Shards is %d", len(d.Name), MaxShardedNameBytes)
	case d.Transient:
		return engine.Invalid("Queue.Shards", "is set together with Transient: a queue with shards is durable")
	case d.Expires != 0:
		return engine.Invalid("Queue.Shards", "is set together with Expires: one shard could expire without the others")
	case d.AtomicSet != "":
		return engine.Invalid("Queue.Shards", "is set together with AtomicSet: the shards would share one log")
	}
	return nil
}
