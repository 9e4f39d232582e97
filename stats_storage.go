package bourse

// StorageStats describe the local log.
type StorageStats struct {
	Segments    int    // files of the log in use
	Spares      int    // files prepared for later use
	Bytes       int64  // size of all these files
	References  int64  // references from messages in queues to the log
	Records     uint64 // records written since the broker was opened
	Written     uint64 // bytes of these records
	Syncs       uint64 // since the broker was opened
	Checkpoints uint64 // since the broker was opened
	Tail        int64  // bytes of log since the last checkpoint, which an open would replay
	DiskFull    bool   // there is no space for more segments, and publishes get ErrDiskFull
	DiskLow     bool   // at the last check less than Options.MinFreeDisk was free, and publishes get ErrDiskFull
	DiskFree    int64  // bytes free now in the file system of the directory; -1: not known
}
