// Package backlog holds the ready messages of one queue, ordered by priority level and, within a level, by arrival.
//
// A message is a 40-byte Entry; its body, headers and names stay in the log. New messages are appended to blocks of 128 entries, so push
// and pop take constant time. When more than a thousand messages wait at one level, older blocks are packed to about 8 bytes per message,
// and unpacked when they near the head. Requeued messages, which must return to their old place, and messages with a GroupID are in B-trees
// beside the blocks.
//
// Packed blocks use the same delta encoding as snapshots, which does not reveal block boundaries. Replicas therefore write identical
// snapshots even if their blocks differ, as they do after a restore.
//
// The package is deterministic, like package machine, which decides what is delivered or expires. A Set is for one goroutine at a time.
// A View can be read on another goroutine while its Set changes.
package backlog
