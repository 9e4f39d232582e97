package httplimit

import (
	"context"
	"io"
	"net/http"
	"slices"
)

const (
	// pieceBytes is written at a time, so that a slow client shows progress.
	pieceBytes = 64 << 10
	// A body of unknown length is charged as one of midBodyBytes, and beyond that as the largest that a handler accepts.
	midBodyBytes = 1 << 20
	maxBodyBytes = 32 << 20
)

// A body waits for room when a handler reads it. So a request that is refused unread, as for a wrong login, takes none.
type body struct {
	io.ReadCloser
	ctx    context.Context // of the request
	conn   *conn
	length int64 // -1: unknown

	read    int64
	charged int64 // the size for which it has room
}

// expected returns the size to charge for.
func (b *body) expected() int64 {
	switch {
	case b.length > freeBytes:
		return min(b.length, maxBodyBytes)
	case b.read <= freeBytes:
		return 0
	case b.read <= midBodyBytes:
		return midBodyBytes
	}
	return maxBodyBytes
}

func (b *body) Read(p []byte) (int, error) {
	if size := b.expected(); size > b.charged {
		if err := b.conn.limiter.requests.acquire(b.ctx, b.conn, bodyCopies*(size-b.charged)); err != nil {
			return 0, err
		}
		b.charged = size
	}
	b.conn.awaitClient()
	defer b.conn.forClient.end()
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	return n, err
}

// A response notes while it waits for its client.
type response struct {
	http.ResponseWriter
	conn *conn
}

// Unwrap serves http.ResponseController.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// Write takes a large p for the whole response, whose size then replaces the reservation. The handler may also hold what p was made from.
func (r *response) Write(p []byte) (written int, _ error) {
	if len(p) > pieceBytes {
		r.conn.limiter.responses.set(r.conn, 2*int64(len(p)))
	}
	defer r.conn.forClient.end()
	for piece := range slices.Chunk(p, pieceBytes) {
		r.conn.awaitClient()
		n, err := r.ResponseWriter.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
