// Package storage is bourse's write-ahead log (WAL): one append-only, checksummed log in one directory, with group commit, checkpoints
// and compaction. Message bodies are read back from the log.
//
// Programs may rely on [CorruptError], [ErrNoDescriptor], [FS], [File], [OS], [MemFS] and [FaultFS]. The other names are exported for the
// packages of bourse, and may change in any release.
//
// # Contract
//
//	l, err := storage.Open(dir, storage.Options{Commit: commit})
//	r, found, err := l.Checkpoint()   // restore the state from r; Keep the records it refers to
//	err = l.Replay(apply)             // the records after the checkpoint; then the log accepts appends
//	err = l.Append(stream, true, p)   // if nil, commit will be called with the record
//	body, err := l.Read(pos, size, nil)
//	err = l.WriteCheckpoint(mark, state)
//	err = l.Close()
//
// The owner is the code that opened the log. A record is committed once it has been passed to Options.Commit, and live while the owner
// holds references to it (Keep, Free). The log guarantees:
//
//  1. A committed record that was appended with sync survives any crash or power cut unchanged, if the disk honours fsync. For a record
//     of AppendEarly, this and the next point hold once Options.Fsynced has reported it.
//  2. Recovery yields a prefix of the appended records, in order. The prefix may include records that were not committed, and always
//     includes every committed sync record.
//  3. Records that one recovery has truncated never reappear in a later recovery.
//  4. Corruption of durable data that is still needed is reported as a *CorruptError with file and offset. This also holds without Close,
//     if no write was in flight when the process ended. The exception is the writes of the last fsyncs before a crash: no later
//     record proves that they were fsynced, so corruption there looks like a torn write.
//  5. A failed write or fsync is permanent (ErrFailed); a full disk is not. On a full disk, records that add data are rejected with
//     ErrDiskFull, while others, such as acks, are accepted as long as the reserve lasts. Below Options.MinFree, records that add data
//     are rejected too, and the others continue. An accepted record that cannot be written waits for space.
//  6. A live record can be read at the position with which it was committed.
//  7. Disk usage at rest is bounded by 2 × live bytes plus the checkpoint, the spare segments and a fixed overhead, if the owner writes a
//     checkpoint whenever Reclaimable is positive. "Disk usage" in docs/reference/limits.md has the formula.
//
// # Directory
//
//	FORMAT                  text: "bourse log, format 1"
//	LOCK                    locked with the directory while the log is open; names the last process that opened it
//	LABEL                   the owner's description of this directory, if it has set one; not in backups
//	BACKUP                  after a restore, until the owner has called ClearRestored
//	BUCKET                  how the log relates to its copy in a bucket, if it has one; not in backups
//	SCRUBBED                the owner's record of its last Scrub, if it has set one; not in backups
//	reserve                 disk space set aside for recovering from a full disk
//	0000000000000012.log    segments; some are preallocated and empty
//	0000000000004711.ckpt   the checkpoint up to that sequence number
//
// The log chooses all names and ignores other files. New files are private, or inherit the directory's owner and group access; see OS. At
// most Options.OpenSegments segment files are open at a time. The log accesses all files through an open handle of the directory (see
// Rooter), so it is unaffected by a changed working directory, a changed symbolic link or a renamed parent.
//
// # Life of a record
//
// Append encodes the payload into the current chunk of memory, assigns a sequence number and a position, and adds the record to the open
// batch. The writer completes the checksums and writes the batch. The syncer fsyncs it if any record requires that. The committer passes
// it to Options.Commit, where the owner calls Keep for each record that must stay readable. These stages run as a pipeline; see Log.
//
// Records are committed in log order, so a record without sync waits for the fsyncs of the records before it. AppendEarly avoids that: its
// records are committed while their fsync is still under way.
//
// Read serves a record from its chunk while that is cached, and otherwise from the file, verifying the checksum. Sequential reads, as
// when a deep queue is drained, trigger read-ahead. Take hands a small record's memory to the caller to save the copy; a later read of
// that record goes to the file.
//
// Free drops a reference. A segment is reused only once a durable checkpoint covers it and it had no references at that checkpoint. Space
// is therefore never reused before the removal of its content is durable.
//
// # Compaction
//
// Without compaction, one old record would pin a whole segment. The compactor copies the live records of a mostly dead segment to the end
// of the log. It writes at most two bytes for each byte it frees, in steps of 512 KiB with one fsync each. A record keeps its original
// position as its address, so the owner never notices the move. For each segment the log lists the live records in memory, at 6 bytes
// each, and the checkpoint stores the current location of moved records.
//
// Shrink also compacts segments that are only one-eighth garbage. The compactor goroutine does this copying too, while the caller writes
// the checkpoints that free the segments. Scrub does the same for every segment with any dead record, and deletes the old files.
//
// If a large record leaves the end of a segment unused, the file is truncated once the next segment has begun. Copying could not reclaim
// that space.
//
// # Recovery
//
// Each record stores the latest sequence number that had been fsynced when it was written. Recovery uses this to tell a torn tail, which
// it truncates, from corruption, which is an error. When the log goes idle it appends an empty record, so that the last records are
// covered too.
//
// Sequence numbers skip ahead after a torn write, so that a number never identifies two different records.
//
// A segment that has records is never appended to after the log is reopened. Each restart after a crash therefore ends a segment early,
// and truncates the file to its content.
//
// A clean Close writes an end record and the header of the next segment. The header proves that the end record exists, and the end record
// proves that the last segment is complete. A log that was truncated while it was closed therefore fails to open.
//
// # I/O
//
// Spare segments are zero-filled only while batches are small. An fsync is faster over blocks that were written before than over blocks
// that are only allocated, but with large batches zero-filling would just write everything twice. Once segments are being reused, nearly
// all blocks have been written before.
//
// Background work shares the disk with confirms, so it is done in small steps: 512 KiB of zeros, 1 MiB of a surplus file, 2 MiB of a
// checkpoint. A confirm waits for one step and not for the whole work. While records are being appended, the work that can wait also
// pauses after each step, and gets about a sixteenth of the time (pacer.go). That work is creating, reusing and zero-filling spares beyond
// the first six, removing surplus files, and the compactor's probes for idleness. Checkpoints and compaction do not pause, and nothing does
// while the disk is short of space.
//
// A file system that discards freed blocks stalls all fsyncs while it removes a large file. So a log under a light load keeps one free
// file, and reuses it for its next spare.
//
// If a write ends inside a new block, the writer first zero-fills that block. Otherwise the kernel would read the block from disk in
// order to change part of it. A small write zero-fills 16 KiB, so that few fsyncs have to record that a block is now in use.
//
// On Linux the writer starts writeback for each large piece of a batch that will be fsynced. This makes nothing durable, but leaves the
// following fsync less to wait for.
//
// Free disk space is checked once per segment, at preallocation. Below Options.MinFree, records that add data are rejected even if spare
// segments remain, and the log releases the space it can do without. Records that move a message (Mover) are still accepted, unlike on a
// full disk: a dead letter pins its segment until it has moved, so a few per segment would keep a drained log full.
//
// Read-ahead needs no hint: the log detects forward reads within a segment from their positions. An unused read-ahead buffer makes the
// next ones smaller, and a recently used buffer is never evicted. When many queues are read alternately, each record therefore costs one
// read, as it would without read-ahead. A buffer may be older than the file; the checksum covers segment and position and so detects
// this, and the record is then read from the file.
package storage
