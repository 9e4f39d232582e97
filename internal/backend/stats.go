package backend

// MemoryStats is bourse.MemoryStats.
type MemoryStats struct {
	Limit, Used, Waiting, Transient, IDs, Pending, Cached, ReadAhead int64
	Full                                                             bool
	Waiters                                                          int
}

// StorageStats is bourse.StorageStats.
type StorageStats struct {
	Segments, Spares                     int
	Bytes, References                    int64
	Records, Written, Syncs, Checkpoints uint64
	Tail                                 int64
	DiskFull, DiskLow                    bool
	DiskFree                             int64
}
