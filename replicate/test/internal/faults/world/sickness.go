package world

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"time"
)

// Sickness is what is wrong with a disk.
type Sickness struct {
	Fsync      time.Duration // each takes that much longer
	Stutters   bool          // only every fourth does; real processes ignore this
	ReadErrors bool          // each read fails with EIO
}

// Never is the time of an fsync that does not return.
const Never = time.Duration(math.MaxInt64)

// ReplaceInLog overwrites some bytes wherever the log of a node has them, and returns how often it has.
func ReplaceInLog(v Volume, from, to []byte) (count int) {
	segments, err := filepath.Glob(filepath.Join(v.Dir(), "raft+log", "*.log"))
	must(err)
	for _, path := range segments {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			continue // the node has just reused the file
		}
		var content bytes.Buffer
		_, err = content.ReadFrom(f)
		must(err)
		for offset := 0; bytes.Contains(content.Bytes()[offset:], from); offset += len(from) {
			offset += bytes.Index(content.Bytes()[offset:], from)
			_, err = f.WriteAt(to, int64(offset))
			must(err)
			count++
		}
		must(f.Close())
	}
	return count
}
