package bourse

// Compression says which bodies a broker stores compressed. It applies to what this broker writes to its log; every
// broker can read both kinds. Queue.MaxBytes, Options.MaxBodyBytes and Stats count bodies as they were published.
type Compression uint8

const (
	// CompressAuto compresses bodies of 2 KiB or more with S2, and stores the result if it is at least an eighth
	// smaller. Data that does not compress is detected early. This is the default. The log of text and JSON is a
	// quarter to a half as large, and publishers are faster on disks that write less than about 500 MB a second.
	CompressAuto Compression = iota
	// CompressOff stores bodies as they are. It is for disks that write faster than the processor compresses, if space
	// does not matter.
	CompressOff
)
