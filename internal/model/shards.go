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
	// MaxShardedNameBytes is the length of the longest name that leaves room for those of the partitions.
	MaxShardedNameBytes = route.MaxNameBytes - len(shardPrefix) - len(".255")

	shardPrefix = "bourse.shard."
)

// ShardName returns the name of a partition, counted from 0. Keys are hashed with it, so it is a format.
func ShardName(whole string, i int) string {
	return shardPrefix + whole + "." + strconv.Itoa(i)
}

// IsShard reports whether d are the settings of one partition.
func (d *Settings) IsShard() bool {
	return d.Shards != 0 && strings.HasPrefix(d.Name, shardPrefix)
}

// IsSharded reports whether d has partitions, and is not one of them.
func (d *Settings) IsSharded() bool { return d.Shards != 0 && !d.IsShard() }

// DeclaredName returns the name that the queue was declared by: for a partition that of the whole, else its own.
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

// ShardName returns the name of a partition, and "" for any other queue.
func (d *Settings) ShardName() string {
	if d.Shards == 0 {
		return ""
	}
	return d.Name
}

// ValidateStored is Validate for settings that may be those of a partition.
func (d Settings) ValidateStored() *engine.InvalidError {
	d.Name = d.DeclaredName()
	return d.Validate()
}

// validateShards refuses what would let one partition end without the others, or would put all into one log.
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
