package bourse

import (
	"sync"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Small bodies of deliveries are cut from slabs, unless the log gives away the memory that they are in. One allocation
// for each would cost more than everything else that is done for it. Whoever keeps one body keeps its slab in memory.
const (
	slabBytes = 128 << 10
	slabMost  = 4 << 10 // maximum size of a body in a slab
)

// blockDeliveries is how many deliveries are allocated together, for the same reason. Deliveries with large bodies are
// allocated one by one: otherwise whoever keeps one would keep the bodies of its neighbours. This number fills a size
// class of the allocator of which a span holds several, as does blockConfirms.
const blockDeliveries = 17

// space is memory for future deliveries. With a nil space each delivery has memory of its own.
type space struct {
	deliveries []Delivery
	slab       []byte
	close      bool // the next message is next to the previous one: memory that the log gives away has only messages of this consumer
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
	if size > slabMost {
		return new(Delivery)
	}
	if len(s.deliveries) == 0 {
		s.deliveries = make([]Delivery, blockDeliveries)
	}
	d := &s.deliveries[0]
	s.deliveries = s.deliveries[1:]
	return d
}

// room returns an empty slice with a capacity of n bytes that nothing else uses.
func (s *space) room(n int) []byte {
	if s == nil || n > slabMost {
		return make([]byte, 0, n)
	}
	if len(s.slab) < n {
		s.slab = wire.Unzeroed(slabBytes)
	}
	b := s.slab[:0:n]
	s.slab = s.slab[n:]
	return b
}

// sureBytes is the size up to which a command is read without looking up its length first. A longer one may be
// compressed, and reading as much as its size says would then cost more than the lookup.
const sureBytes = 32 << 10

// read fills d with the message in the command at ref, or in a part of it. The body is stored in memory from in.
func (s *shard) read(in *space, ref Ref, part uint8, size uint32, d *Delivery) error {
	var env machine.Envelope
	cmd, err := s.readEnvelope(&env, in, ref, part, size)
	if err == nil && env.Saved != 0 {
		cmd, err = expand(&env, cmd)
	}
	if err != nil {
		return err
	}
	return s.fill(d, cmd, &env)
}

// readCompressed is read, but does not expand a compressed body: it returns that separately.
func (s *shard) readCompressed(ref Ref, part uint8, size uint32, d *Delivery) (*machine.Compressed, error) {
	var env machine.Envelope
	cmd, err := s.readEnvelope(&env, nil, ref, part, size)
	if err == nil {
		err = s.fill(d, cmd, &env)
	}
	if err != nil || env.Saved == 0 {
		return nil, err
	}
	return &machine.Compressed{Block: env.Body, Saved: env.Saved}, nil
}

// readEnvelope reads the command at ref, or a part of it, and finds the message in it. The memory is not shared, and
// has room for the body as it was published. A small message for a consumer is not copied if the log can give its
// memory away. The returned slice has room for an id at its end.
func (s *shard) readEnvelope(env *machine.Envelope, in *space, ref Ref, part uint8, size uint32) (cmd []byte, err error) {
	if part != 0 {
		return s.readPart(env, in, ref, part, size)
	}
	if in != nil && in.close && size <= slabMost {
		if log, ok := s.log.(*localShard); ok {
			if _, ok = log.e.store.Take(storage.Position(ref), int(size), env.FindPlain); ok {
				return in.room(2 * machine.MadeIDBytes), nil
			}
		}
	}
	known := int(size)
	if known > sureBytes {
		known = 0
	}
	if cmd, err = s.log.Read(ref, known, in.room(int(size)+machine.MessageRoom)); err == nil {
		err = env.Find(cmd)
	}
	return cmd, err
}

// fill sets the fields of d from what was read.
func (s *shard) fill(d *Delivery, cmd []byte, env *machine.Envelope) (err error) {
	if len(env.Deaths) > 0 {
		history, err := machine.DecodeDeaths(env.Deaths)
		if err != nil {
			return err
		}
		d.Deaths = deathsOf(history)
	}
	d.Transient = s.inMemory
	return env.Message(cmd, (*machine.Message)(&d.Message))
}

// transactionBuffers has buffers for reading transactions, of which only a part is needed.
var transactionBuffers = sync.Pool{New: func() any { return new([]byte) }}

// readPart reads a part of a transaction into memory of its own.
func (s *shard) readPart(env *machine.Envelope, in *space, ref Ref, part uint8, size uint32) (b []byte, err error) {
	whole, _ := transactionBuffers.Get().(*[]byte) // the pool holds nothing else
	defer transactionBuffers.Put(whole)
	if *whole, err = s.log.Read(ref, 0, (*whole)[:0]); err != nil {
		return nil, err
	}
	found, err := machine.PartOf(*whole, part)
	if err != nil {
		return nil, err
	}
	b = append(in.room(max(len(found), int(size))+machine.MessageRoom), found...)
	return b, env.FindIn(b)
}
