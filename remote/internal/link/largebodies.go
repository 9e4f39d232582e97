package link

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/boursemq/bourse/internal/outbound"
)

// chunk is a part of the stream that ends with a large body. The link does not copy such a body, so that the broker's budget can evict it
// from memory.
type chunk struct {
	offset uint64
	head   []byte
	body   *outbound.Body
}

func (c *chunk) end() uint64 { return c.offset + uint64(len(c.head)+c.body.Len()) }

// EndWith is like End, for a frame that continues with parts. The link takes ownership of them. It must be called on the goroutine that
// calls Flush.
func (l *Link) EndWith(b []byte, parts ...outbound.Part) int {
	defer l.mu.Unlock()
	start := len(l.out)
	n := len(b) - start
	for _, p := range parts {
		n += p.Body.Len() + len(p.After)
	}
	binary.LittleEndian.PutUint32(b[start:], uint32(n-HeaderBytes))
	for _, p := range parts {
		c := chunk{offset: l.base, head: b, body: p.Body}
		l.chunks = append(l.chunks, c)
		l.base = c.end()
		b = p.After
	}
	l.out = b
	l.backlog.Add(int64(n))
	return n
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
		l.chunks[done].body.Release()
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
}

// writeChunks writes the chunks from an offset in the stream on, and then tail.
func (l *Link) writeChunks(conn io.Writer, from uint64, tail []byte) error {
	var pieces []io.Reader
	for _, c := range l.chunks {
		if c.end() <= from {
			continue
		}
		skip := int(max(from, c.offset) - c.offset)
		inHead := min(skip, len(c.head))
		inBody := skip - inHead
		pieces = append(pieces, bytes.NewReader(c.head[inHead:]), io.NewSectionReader(c.body, int64(inBody), int64(c.body.Len()-inBody)))
	}
	stream := io.MultiReader(append(pieces, bytes.NewReader(tail))...)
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
