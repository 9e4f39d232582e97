package brokertest

import (
	"bytes"
	"compress/gzip"

	"github.com/stretchr/testify/require"
)

// Gzip returns b compressed.
func Gzip(t require.TestingT, b []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write(b)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return out.Bytes()
}
