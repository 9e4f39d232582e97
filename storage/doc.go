// Package storage is the write-ahead log under bourse's local engine: one append-only, checksummed log in one
// directory. Message bodies are read back from it.
//
// # Contract
//
//	l, err := storage.Open(dir, storage.Options{Commit: report})
//	r, found, err := l.Checkpoint()   // restore from r; Keep what it refers to
//	err = l.Replay(apply)             // what came after; then the log is open
//	err = l.Append(stream, true, p)   // nil: report will be called with it
//	body, err := l.Read(pos, size, nil)
//	err = l.WriteCheckpoint(mark, state)
//	err = l.Close()
//
// What the log promises:
//
//  1. A record that was reported with sync is there after any crash or power cut, with the bytes it was given, if the
//     disk honours fsync.
//  2. What is recovered is a prefix of what was appended, in that order. It may be longer than what was reported. It is
//     never shorter than what was reported with sync.
//  3. What one recovery has cut off, no later recovery brings back.
//  4. Bytes that were durable and have changed are reported as a *CorruptError with file and offset, or they do not
//     matter. That holds without a Close too, if nothing was on its way when the process ended. Only what was written
//     last before a crash cannot be told from a torn write: a record says what was synced when it was written, and the
//     writer is up to four batches ahead.
//  5. A failed write or sync is final (ErrFailed). A full disk is not: records that add data are refused (ErrDiskFull),
//     and records that only settle go in for a while. Below Options.MinFree it is the same, and records that settle go
//     on. What was accepted and finds no space waits for it (copyonwrite.go).
//  6. A record with references can be read at the position that it was reported with.
//  7. At rest the directory takes at most twice the bytes with references and eight segments, or Options.Spare if that
//     is more, if the owner writes a checkpoint whenever Reclaimable says so.
//
// # Directory
//
//	FORMAT                  text: "bourse log, format 1"
//	LOCK                    locked while the log is open; says which process was the last to open it
//	reserve                 blocks to get out of a full disk with
//	0000000000000012.log    segments, see record.go; some are prepared and empty
//	0000000000004711.ckpt   the checkpoint up to that sequence, see checkpoint.go
//
// Names are numbers that the log chose. Other files in the directory are left alone. New files are private, or follow the
// directory's owner and group access: see OS. At most Options.OpenSegments segment files are open at a time.
// The log holds the directory open and reaches all files through that handle (fs_root.go), so a changed working
// directory, a switched link or a renamed parent does not lead it elsewhere.
//
// # Life of a record
//
// Append encodes the payload into the open chunk, gives it a sequence number and a position, and puts it into the open
// batch. The writer completes the checksums and writes the batch. The syncer syncs it if any of its
// records asked for that. The committer reports it, and there the owner calls Keep for each record that must stay
// readable. One batch fills while another is written and the one before is synced, and one sync covers all that was
// written when it began. No timer is involved.
//
// Read finds the record in its chunk as long as that is cached, else in the file, where its checksum is verified.
// Records that are read in the order of the log, as when a deep queue is drained, are read ahead in runs. Take gives a
// small record away with the memory that it is in, since a copy would be a tenth of all that a message costs; the next
// reader goes to the file.
//
// Free takes references back. A segment is free when it lies below a durable checkpoint and had no reference then. So
// no space is used again before the removal of what was in it is durable.
//
// # Compaction
//
// One old record would hold the space of a whole segment. So the compactor copies what is left in a segment that is
// mostly garbage to the end of the log. It writes at most two bytes for each that it frees, in steps of 512 KiB with a
// sync each. A record keeps the position at which it was first written as its name, so the owner never learns of it.
// For each segment the log has a roll of the records with references, in 6 bytes each, and a checkpoint holds the table
// of where moved records are.
//
// Shrink also copies records out of segments of which only an eighth is garbage. The compactor does that too, so there
// is one goroutine that copies; the caller writes the checkpoints in between that free the segments.
//
// What a large record leaves unused at the end of a file is given back once the next segment has begun, since copying
// could not win it.
//
// # Not obvious
//
// Each record carries the newest sequence number that was synced when it was written. That tells a torn tail, which is
// cut, from damage, which is an error. When nothing else follows, a record without content does, so that this holds for
// the last records too.
//
// Sequence numbers jump after a tear, so that no number names two different records.
//
// A segment is never written to by two owners, except one that had no records yet. So each start after a crash ends a
// segment early; it is shortened to what it holds.
//
// A clean Close puts an end record behind the last one and a header into the next segment. The header proves the end
// record, and the end record proves the last segment, so a log that was shortened while it was closed does not open.
//
// Segments are filled with zeros ahead of use only while batches are small. That makes small syncs shorter; large
// batches would only be written twice. A sync of 560 KB took 0.17 ms over blocks that had been written before, and 0.28
// ms over blocks that were only allocated. In a log that goes round nearly all blocks were written before.
//
// If a write ends in a new block, the writer first fills that block with zeros. Otherwise the system would read the block
// from the disk before it changes a part of it.
//
// On Linux the writer starts the writeback of each large piece of a batch that will be synced. That makes nothing durable: the system
// could do the same at any time. The sync follows as always, and has less to wait for.
//
// Free disk space is looked at when segments are prepared, so once a segment. Below Options.MinFree records that add
// data are refused although prepared segments are left, and the log gives back the space that it can do without.
// Payloads that say they move a message (Mover) still go in there, unlike on a full disk. A dead message keeps its
// segment until it has moved, so a few of them in each segment would keep a drained log full.
//
// Reading ahead needs no hint from the caller: reads that go forward in a segment are recognised by their positions. A
// run that goes unused makes the next ones smaller, and no run replaces one that was used lately. So when many queues
// are read in turns, each record costs one read, as without runs. A run may be older than the file. The checksum, which
// covers position and segment, shows that, and then the file is read.
//
// # Files
//
//	wal.go                   Append, AppendMany, batches, reporting: group commit
//	writesync.go             the writer and the syncer; BeforeWrite
//	batch.go, cache.go       records on their way to the disk; the cache of recent ones
//	record.go, version.go    the format of segments and records
//	recover.go               Open and Replay
//	replayprogress.go        log lines during a long replay
//	read.go, readahead.go    Read; reading ahead
//	openfiles.go             the bounded cache of open segment files
//	readtake.go              records that are given away with their memory
//	references.go            references, and where each record is
//	preallocate.go           preparing segments, using their files again, the reserve
//	copyonwrite.go           records that find no space although it was prepared
//	compact.go, shrink.go    compaction, in the background and on request
//	movedrecords.go          where a checkpoint says that moved records are
//	checkpoint.go            checkpoints
//	minfreedisk.go           free disk space, and Options.MinFree
//	space.go                 Space and Reclaim, for an owner that limits its own input
//	waitforroom.go           appends that wait for room
//	backup.go                backup and restore
//	salvage.go, bitflip.go   opening a damaged log; finding a flipped bit by its checksum
//	errors.go                errors
//	emptydir.go              files that may be in an "empty" directory, such as lost+found
//	fs.go, fs_*.go           the interface to the file system, and all calls of it: locking, free space, a read-only view
//	fs_owner.go              owners and modes of new files; errors for files that this user cannot open
//	memfs.go, faultfs.go     a file system in memory with simulated power cuts; one that fails on demand
package storage
