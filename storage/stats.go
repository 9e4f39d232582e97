package storage

// Stats holds a log's counters and gauges. They are not read atomically.
type Stats struct {
	Segments  int    // files with records
	Dead      int    // how many of them have no references; the next checkpoint frees these
	Spares    int    // preallocated files
	Bytes     int64  // total size of these files and of unused ones kept for reuse
	Live      int64  // references to records
	LiveBytes int64  // size of the records with references, to within a sixteenth
	Moved     int64  // records that compaction has copied since Open
	Sequence  uint64 // last sequence number given to a record
	Pending   int    // bytes appended but not yet committed
	Appends   int64  // records appended since Open
	Batches   int64  // batches written since Open
	Syncs     int64  // fsyncs since Open
	Written   int64  // bytes of records written since Open
	CacheHits int64  // reads from the cache of recent records
	DiskReads int64  // reads of one record from its file
	AheadHits int64  // reads served from read-ahead buffers
	AheadRuns int64  // read-ahead operations
	AheadRead int64  // bytes read ahead
	Cached    int64  // bytes in the cache of recent records
	Ahead     int64  // bytes in read-ahead buffers
	Full      bool   // no space for another segment: write a checkpoint as soon as any segment is Dead
	Low       bool   // less than Options.MinFree was free at the last check: write a checkpoint as for Full
	Free      int64  // bytes free in the file system now; -1 if unknown
	Failed    bool   // see ErrFailed
}
