package amqpprop

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// These are the limits of Copier. They are part of the format of the stored properties, so they must not change when the broker's limits
// do.
const (
	maxCopies      = 60
	copyBudget     = 60 << 10 // leaves room for Go code to add a few headers
	copyExtraBytes = 16       // upper bound on the size of a copied header besides its name and value
)

// Copier decides which headers of a publish are copied to Message.Headers. The zero value is ready for the first header.
type Copier struct {
	names [maxCopies][]byte
	count int
	bytes int
}

// Copies is called for each header, in wire order. A header is copied if it has a valid name and a type that Message.Headers can hold, and
// fits the limits. If a name occurs twice, only the first counts. Names that begin with "bourse." control the broker, so they are skipped,
// except for the kind of a job.
func (c *Copier) Copies(name []byte, typ byte, data []byte) bool {
	cost := len(name) + len(data) + copyExtraBytes
	reserved := bytes.HasPrefix(name, []byte("bourse.")) && string(name) != "bourse.kind"
	if c.count == maxCopies || c.bytes+cost > copyBudget || reserved || strings.IndexByte("AFDV", typ) >= 0 || !IsName(name) ||
		slices.ContainsFunc(c.names[:c.count], func(n []byte) bool { return bytes.Equal(n, name) }) {
		return false
	}
	c.names[c.count] = name
	c.count++
	c.bytes += cost
	return true
}

// IsName reports whether the broker accepts a short string as a header name or a message ID.
func IsName(b []byte) bool {
	return len(b) > 0 && utf8.Valid(b) && !bytes.ContainsFunc(b, unicode.IsControl)
}

// Uncopied calls yield for each header of a client's message that was not copied to Message.Headers.
func Uncopied(stored []byte, yield func(name []byte, value any)) {
	if !FromClient(stored) {
		return
	}
	var copier Copier
	table, _ := Get(stored, Headers)
	for len(table) > 0 {
		name, rest, ok := cut(table, shortString)
		if !ok || len(rest) == 0 {
			return
		}
		typ := rest[0]
		var data []byte
		data, table, ok = cut(rest[1:], sizeOf(typ))
		if ok && !copier.Copies(name, typ, data) {
			yield(name, valueOf(typ, data))
		}
	}
}

// sizeOf returns the size of a value of a table. An unknown type has a size that no table can hold.
func sizeOf(typ byte) int {
	for size, types := range [...]string{0: "V", 1: "tbB", 2: "su", 4: "Iif", 5: "D", 8: "lLdT"} {
		if strings.IndexByte(types, typ) >= 0 {
			return size
		}
	}
	if strings.IndexByte("SxAF", typ) >= 0 {
		return longString
	}
	return math.MaxInt32
}

// valueOf converts a value of a table to a type of Message.Headers.
func valueOf(typ byte, data []byte) any {
	switch typ {
	case 't':
		return data[0] != 0
	case 'B', 'u', 'i':
		return int64(Number(data))
	case 'b', 's', 'I', 'l', 'L':
		unused := 64 - 8*len(data)
		return int64(Number(data)) << unused >> unused
	case 'f':
		return math.Float32frombits(uint32(Number(data)))
	case 'd':
		return math.Float64frombits(Number(data))
	case 'T':
		return time.Unix(int64(Number(data)), 0)
	case 'S', 'x':
		return data
	}
	return Opaque(typ, data)
}

// Opaque returns the bytes that stand for an array, a table, a decimal or void in Binding.Headers. As in RabbitMQ, two such values are
// equal only if the order and the types of their elements are equal too. Bindings store the result, so it must not change.
func Opaque(typ byte, data []byte) []byte {
	return slices.Concat([]byte("\x00amqp"), []byte{typ}, data)
}
