package export

import (
	"archive/tar"
	"bufio"
	"bytes"
	"io"
)

// A backup is the state of a single process, which has no Raft groups. So their number stands in its first tar header, where readers
// of tar ignore it; see storage/backup.go.

const tarHeaderBytes = 512

// countingWriter adds the number of groups to the first header that it gets. Package tar writes a header in one call.
type countingWriter struct {
	to     io.Writer
	groups int
	begun  bool
}

func (w *countingWriter) Write(b []byte) (int, error) {
	if w.begun || len(b) == 0 {
		return w.to.Write(b)
	}
	w.begun = true
	h, err := tar.NewReader(bytes.NewReader(b)).Next()
	if err != nil {
		return 0, err
	}
	h.Devminor = int64(w.groups)
	return len(b), tar.NewWriter(w.to).WriteHeader(h)
}

// PeekGroups returns the number of Raft groups that had the queues of a backup. known is false if the backup does not say.
func PeekGroups(backup *bufio.Reader) (groups int, known bool) {
	first, _ := backup.Peek(tarHeaderBytes) // the restore reports an error
	h, err := tar.NewReader(bytes.NewReader(first)).Next()
	if err != nil {
		return 0, false
	}
	return int(h.Devminor), h.Devmajor == 1
}
