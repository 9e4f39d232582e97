package model

import "github.com/boursemq/bourse/internal/logapi"

// Item is a message as a query shows it, without its content.
type Item struct {
	Position  Position
	Entry     Entry
	At        Instant // delayed: when it becomes ready; unacked: its deadline; dying: when it died
	Expires   Instant // when a ready or delayed message expires; 0: never
	Holder    ConsumerID
	Tag       uint64
	Reason    DeathReason
	Note      string
	Error     string // of the latest failed delivery
	Progress  string // see Progress.Encode; "": none
	Journal   Journal
	Shard     string // see Settings.ShardName
	HasRecord bool   // it has attempts, or values in the log, so Progress and Journal are not all that it carries
}

// BrowsePage is how many messages a caller should read at a time while it holds the lock of the replica.
const BrowsePage = 64

// BrowseSlots is how many slots of unacked messages one call of Browse scans at most.
const BrowseSlots = 4096

// Entry describes a message without its content: where the log has it, and what has happened to it in its queue.
type Entry struct {
	Seq        uint64     // order of arrival in the queue, from 1
	Ref        logapi.Ref // the command in the log that holds the message
	Arrived    Instant    // when the message entered the queue
	Size       uint32     // uncompressed bytes of the command at Ref, or of the message's part of it
	Deliveries uint32     // how often the message was delivered
	Failures   uint32     // how many deliveries failed
	Level      uint8      // priority level; the highest is served first
	Part       uint8      // which message of the command at Ref, from 1; 0 if the command holds a single message
}
