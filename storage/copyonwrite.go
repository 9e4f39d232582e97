package storage

// Writes to preallocated space that fail on a full disk.
//
// Records overwrite preallocated blocks, so a full disk normally does not stop them. A copy-on-write file system, however, takes new blocks
// for every write and frees the old ones later. Btrfs is told to write in place (fs_linux.go). That leaves ZFS, files that are shared with
// a snapshot, and thinly provisioned disks.
//
// On those, other programs can fill the disk until there is no block for a record that was already accepted. Such a failed write has
// changed no valid data. So, unlike after any other write error, the log continues:
//
//  1. The writer releases half of the reserve and retries. The other half is kept for a checkpoint, which frees more.
//  2. If that is not enough, the writer waits until the disk has space.
//
// Records that add data are rejected until the reserve has its full size again. While the writer waits, all records are rejected.

// overwriter writes to preallocated space, and handles a full disk as described above. Recovery uses it first, and then the writer. All
// its fields are fixed after Open.
type overwriter struct {
	dir         *directory
	state       *logState
	disk        *diskState
	appender    *appender
	reserve     *diskReserve
	preallocate signal
}

// triesWithSpace limits how often in a row a write may fail for lack of space although the disk does not look full. One such failure
// proves nothing, since another program may have freed space right after the write. If it repeats, waiting for space will not help.
const triesWithSpace = 3

// write overwrites preallocated blocks of f with b. If the disk is full, it releases space or waits for space. After an error for which
// isFull is true, any part of b may have been written.
func (o *overwriter) write(f File, b []byte, offset int64) error {
	_, err := f.WriteAt(b, offset)
	if !isFull(err) {
		return err
	}
	o.disk.setNoBlocks(err)
	for tries := 0; isFull(err) && tries < triesWithSpace; {
		o.reserve.Lock()        // No new segment may take the space that is about to be released.
		o.disk.setNoBlocks(err) // The preallocator may have cleared the flag meanwhile, because it found the reserve at full size.
		halved := o.reserve.halveLocked()
		_, err = f.WriteAt(b, offset)
		o.reserve.Unlock()
		if !isFull(err) || halved {
			continue
		}
		if free, unknown := o.dir.freeBytes(); unknown != nil || free > int64(len(b))+o.reserve.fullSize() {
			tries++
			continue
		}
		if !o.awaitSpace() {
			break
		}
		tries = 0
	}
	o.endWait()
	return err
}

// pin pins f. If the process is out of file descriptors, it waits for one in the same way as write waits for space.
func (o *overwriter) pin(f *segmentFile) error {
	err := f.pin()
	if !isOutOfDescriptors(err) {
		return err
	}
	defer o.endWait()
	for isOutOfDescriptors(err) {
		o.disk.setNoBlocks(err)
		if !o.awaitSpace() {
			break
		}
		err = f.pin()
	}
	return err
}

// awaitSpace waits until a retry may succeed. It returns false without waiting if the log is closing, has failed or is not running yet.
func (o *overwriter) awaitSpace() bool {
	o.state.Lock()
	defer o.state.Unlock()
	if o.state.checkOpenLocked() != nil {
		return false
	}
	if !o.disk.noBlocksLocked() { // The preallocator has found the reserve at full size since the write failed.
		return true
	}
	if !o.disk.writerWaitsLocked() {
		o.disk.beginWriterWaitLocked()
		o.state.wakeAppendersLocked() // Blocked appends are now rejected.
		o.preallocate.send()          // The preallocator removes the files that the log can do without, and prompts each retry.
	}
	for !o.disk.takeRetryLocked() && o.state.checkOpenLocked() == nil {
		if !o.appender.runCallbacksLocked() { // BeforeWrite callbacks still run, and their records are rejected like all others.
			o.state.awaitWorkLocked()
		}
	}
	return true
}

// endWait records that the writer no longer waits, and lets the preallocator restore the reserve.
func (o *overwriter) endWait() {
	o.disk.endWriterWait()
	o.preallocate.send()
}
