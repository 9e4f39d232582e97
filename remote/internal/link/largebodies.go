package link

import (
	"bytes"
	"errors"
	"io"
	"slices"

	"github.com/boursemq/bourse/internal/outbound"
)

// chunk is a part of the stream that ends with a large body, or with a section of one. The link does not copy such a body, so that the
// broker's budget can evict it from memory.
type chunk struct {
	offset     uint64
	head       []byte
	body       *outbound.Body
	from, size int // the section of body
}

func (c *chunk) end() uint64 { return c.offset + uint64(len(c.head)+c.size) }

// appendBodyLocked appends a section of a body to the stream.
func (l *Link) appendBodyLocked(body *outbound.Body, from, size int) {
	c := chunk{offset: l.base, head: l.out, body: body, from: from, size: size}
	l.chunks = append(l.chunks, c)
	l.base = c.end()
	l.out = nil
}

// readAhead holds a batch of the body that is being sent in small pieces. Without it, a body that the budget keeps evicting would be read
// from the log again for each of them.
type readAhead struct {
	body   *outbound.Body
	offset int64
	batch  []byte // nil if body is nil
}

func (a *readAhead) release() {
	if a.body != nil {
		returnBatch(a.batch)
		*a = readAhead{}
	}
}

// bufferedBody reads a body through a readAhead.
type bufferedBody struct {
	body  *outbound.Body
	ahead *readAhead
}

func (b bufferedBody) ReadAt(p []byte, offset int64) (int, error) {
	a := b.ahead
	if a.body != b.body || offset < a.offset || offset+int64(len(p)) > a.offset+int64(len(a.batch)) {
		a.release()
		batch := takeBatch()[:min(batchBytes, b.body.Len()-int(offset))]
		if _, err := b.body.ReadAt(batch, offset); err != nil {
			returnBatch(batch)
			return 0, err
		}
		*a = readAhead{body: b.body, offset: offset, batch: batch}
	}
	return copy(p, a.batch[offset-a.offset:]), nil
}

// releaseChunks drops the chunks that the peer has acknowledged.
func (l *Link) releaseChunks() {
	if len(l.chunks) == 0 {
		return
	}
	l.mu.Lock()
	acked := l.acked
	l.mu.Unlock()
	done := 0
	for done < len(l.chunks) && l.chunks[done].end() <= acked {
		if c := &l.chunks[done]; c.from+c.size == c.body.Len() {
			c.body.Release()
			if l.readAhead.body == c.body {
				l.readAhead.release()
			}
		}
		done++
	}
	l.chunks = slices.Delete(l.chunks, 0, done)
}

// Close releases the bodies that are not acknowledged. It is called after the last Flush, on its goroutine.
func (l *Link) Close() {
	for _, c := range l.chunks {
		c.body.Release()
	}
	l.chunks = nil
	for _, body := range l.ordered.bodies {
		body.Release()
	}
	l.readAhead.release()
}

// writeChunks writes the chunks from an offset in the stream on, and then tail.
func (l *Link) writeChunks(conn io.Writer, from uint64, tail []byte) error {
	var sections []io.Reader
	for _, c := range l.chunks {
		if c.end() <= from {
			continue
		}
		skip := int(max(from, c.offset) - c.offset)
		inHead := min(skip, len(c.head))
		inBody := skip - inHead
		var body io.ReaderAt = c.body
		if c.size < min(c.body.Len(), batchBytes/2) {
			body = bufferedBody{body: c.body, ahead: &l.readAhead}
		}
		sections = append(sections, bytes.NewReader(c.head[inHead:]), io.NewSectionReader(body, int64(c.from+inBody), int64(c.size-inBody)))
	}
	stream := io.MultiReader(append(sections, bytes.NewReader(tail))...)
	batch := takeBatch()[:batchBytes]
	defer returnBatch(batch)
	for {
		n, err := io.ReadFull(stream, batch)
		if errors.Is(err, outbound.ErrGone) {
			l.Broken(err)
			return err
		}
		if n == 0 {
			return nil
		}
		if _, err := conn.Write(batch[:n]); err != nil {
			return err
		}
	}
}
