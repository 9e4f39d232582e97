package storage

import (
	"archive/tar"
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: a tiny archive cannot fill the disk. Method: an archive with a sparse file. archive/tar does not write such entries, so the test
// renames the PAX records afterwards.
func TestRestoreSparse(t *testing.T) {
	const long = "67108864"
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	require.NoError(t, w.WriteHeader(&tar.Header{Name: backupName, Mode: 0o600, Size: int64(len(backupText))}))
	_, err := w.Write([]byte(backupText))
	require.NoError(t, err)
	marks := map[string]string{"OUR.sparse.size": long, "OUR.sparse.numblocks": "1", "OUR.sparse.map": "0,5"}
	name := "0000000000000001" + segmentSuffix
	require.NoError(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: 5, PAXRecords: marks}))
	_, err = w.Write([]byte("short"))
	require.NoError(t, err)
	require.NoError(t, w.Close())
	archive := bytes.ReplaceAll(b.Bytes(), []byte("OUR.sparse."), []byte("GNU.sparse."))

	r := tar.NewReader(bytes.NewReader(archive)) // The result is a valid archive.
	_, err = r.Next()
	require.NoError(t, err)
	h, err := r.Next()
	require.NoError(t, err)
	require.EqualValues(t, 64<<20, h.Size)

	written := 0
	files := &FaultFS{FS: &MemFS{}, Rule: func(op, _ string, _ int) error {
		if op == "write" {
			written++
		}
		return nil
	}}
	var bad *BackupError
	require.ErrorAs(t, Restore(files, "d", bytes.NewReader(archive)), &bad)
	require.Equal(t, h.Name, bad.File)
	require.Zero(t, written)
}
