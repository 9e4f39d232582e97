package link

// Goal: the frame parser returns what was sent, however the bytes are split, and no input makes it panic or allocate ahead of the bytes.

import (
	"bytes"
	"io"
	"runtime"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

func frame(kind byte, body []byte) []byte { return Finish(append(AppendHeader(nil, kind), body...), 0) }

// Next returns the next frame.
func (r *Reader) Next() (kind byte, body []byte, err error) {
	kind, n, err := r.header()
	if err == nil {
		body, err = r.body(n)
	}
	return kind, body, err
}

func FuzzFrames(f *testing.F) {
	f.Add(append(frame(1, []byte("one")), frame(2, make([]byte, 3000))...))
	f.Add(frame(kindAck, []byte{5}))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		const limit = 4000
		var again []byte
		var bodies [][]byte
		in := Reader{From: iotest.HalfReader(bytes.NewReader(stream)), MaxFrame: limit}
		for kind, body, err := in.Next(); err == nil; kind, body, err = in.Next() {
			require.LessOrEqual(t, len(body), limit)
			again = append(again, frame(kind, body)...)
			bodies = append(bodies, body)
			in.Shrink()
		}
		require.True(t, bytes.HasPrefix(stream, again))
		rest := bytes.NewReader(stream)
		for _, body := range bodies {
			_, one, err := ReadOne(rest, limit)
			require.NoError(t, err)
			require.True(t, bytes.Equal(one, body), "a body is never overwritten")
		}
		_, _, err := ReadOne(rest, limit)
		require.Error(t, err)

		l := paced()
		l.End(append(l.Begin(1), "unacknowledged"...))
		conn := struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(stream), io.Discard}
		require.Error(t, l.Run(conn, 0, limit, func(byte, []byte) error { l.Flush(); l.Rest(); return nil }))
		require.GreaterOrEqual(t, l.Backlog(), int64(0))
	})
}

func TestAHeaderAloneCostsLittle(t *testing.T) {
	const claimed = 100 << 20
	header := frame(1, nil)
	header[3] = claimed >> 24
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, _, err := (&Reader{From: bytes.NewReader(append(header, make([]byte, 2000)...)), MaxFrame: claimed}).Next()
	runtime.ReadMemStats(&after)
	require.ErrorIs(t, err, io.EOF)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20))

	_, _, err = (&Reader{From: bytes.NewReader(header), MaxFrame: 1 << 20}).Next()
	require.ErrorIs(t, err, ErrProtocol)
}
