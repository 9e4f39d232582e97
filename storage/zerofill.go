package storage

// largeBatchBytes is the average size of an fsync from which zero-filling no longer pays off.
const largeBatchBytes = 128 << 10

// zeroFiller writes zeros to a new spare segment, in steps. An fsync is faster over blocks that were written before than over blocks that
// were only allocated. The segment is a valid spare before and after each step, so the preallocator can stop at any time.
//
// The preallocator's goroutine owns the zeroFiller.
type zeroFiller struct {
	// Fixed after Open.
	reserve *diskReserve
	syncer  *syncer
	writer  *writer

	offset        int64 // the segment is zero-filled up to here
	writtenAtStep int64 // the log's written bytes at the last call of begin or step

	lastSyncs   int64 // the number of fsyncs at the last call of batchesAreLarge
	lastWritten int64 // the log's written bytes at that call
}

// begin prepares for a new segment, and reports whether zero-filling pays off under the present load.
func (z *zeroFiller) begin() bool {
	z.offset = 0
	z.writtenAtStep = z.writer.bytesWritten()
	return !z.batchesAreLarge()
}

// batchesAreLarge reports whether the fsyncs since the last call covered much data on average. Zero-filling a segment shortens the fsync,
// which is most of the cost of a small batch. With large batches it would only write everything twice.
func (z *zeroFiller) batchesAreLarge() bool {
	syncs, written := z.syncer.syncCount(), z.writer.bytesWritten()
	n, bytes := syncs-z.lastSyncs, written-z.lastWritten
	z.lastSyncs = syncs
	z.lastWritten = written
	return n > 0 && bytes/n >= largeBatchBytes
}

// isOver reports whether s is filled, or whether the log has written more than a step since the last one. Zero-filling cannot stay ahead
// of such a log.
func (z *zeroFiller) isOver(s *segment) bool {
	return z.offset >= s.size || z.writer.bytesWritten()-z.writtenAtStep >= stepBytes
}

// step zero-fills and fsyncs the next stepBytes of s. Without the fsync, the zeros would pile up in the page cache and reach the disk all
// at once.
func (z *zeroFiller) step(s *segment) error {
	z.reserve.Lock() // On a copy-on-write file system the zeros allocate space.
	defer z.reserve.Unlock()
	z.writtenAtStep = z.writer.bytesWritten()
	for end := min(z.offset+stepBytes, s.size); z.offset < end; {
		n, err := s.file.WriteAt(zeros[:min(int64(len(zeros)), end-z.offset)], z.offset)
		if err != nil {
			return err
		}
		z.offset += int64(n)
	}
	return s.file.Sync()
}
