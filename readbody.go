package bourse

import (
	"sync"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// blockDeliveries is how many deliveries are allocated together, for the same reason. Deliveries with large bodies are
// allocated one by one: otherwise whoever keeps one would keep the bodies of its neighbours. This number fills a size
// class of the allocator of which a span holds several, as does blockConfirms.
const blockDeliveries = 17

// space is memory for future deliveries. With a nil space each delivery has memory of its own.
type space struct {
	deliveries []Delivery
	payload.Slab
}

var spaces = sync.Pool{New: func() any { return new(space) }}

// borrowSpace returns a space for one goroutine, until giveBack.
func borrowSpace() *space {
	s, _ := spaces.Get().(*space) // the pool holds nothing else
	return s
}

func (s *space) giveBack() { spaces.Put(s) }

// delivery returns an empty Delivery for a message whose command has size bytes.
func (s *space) delivery(size uint32) *Delivery {
	if size > payload.MostInSlab {
		return new(Delivery)
	}
	if len(s.deliveries) == 0 {
		s.deliveries = make([]Delivery, blockDeliveries)
	}
	d := &s.deliveries[0]
	s.deliveries = s.deliveries[1:]
	return d
}

// read is payload.Reader.Read for this log.
func (s *shard) read(in *payload.Slab, ref Ref, part uint8, size uint32, m *machine.Message) ([]machine.Death, error) {
	deaths, err := s.reader.Read(in, ref, part, size, m)
	m.Transient = s.inMemory && err == nil
	return deaths, err
}
