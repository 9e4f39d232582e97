package payload

import (
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// The small bodies of deliveries are cut from slabs, unless the log hands out its own memory (storage.Log.Take). One allocation per body
// would cost more than all other work on the delivery. A body that is kept keeps its whole slab in memory.
const (
	slabBytes  = 128 << 10
	MostInSlab = 4 << 10 // maximum size of a body in a slab
)

// Slab is memory for small bodies. With a nil Slab each body has memory of its own.
type Slab struct {
	free  []byte // the free end of whole
	whole []byte

	// Sequential says that the next message follows the previous one in the log. Memory that the log hands out then holds only this
	// consumer's messages.
	Sequential bool

	// manyTargets says that the last message had a long list of targets, which the next is expected to have too.
	manyTargets bool
}

// Rewind reuses the memory. Nothing may refer to the messages that were read into it.
func (s *Slab) Rewind() { s.free = s.whole }

// alloc returns an empty slice with a capacity of n bytes that nothing else uses.
func (s *Slab) alloc(n int) []byte {
	if s == nil || n > MostInSlab {
		return make([]byte, 0, n)
	}
	if len(s.free) < n {
		s.whole = wire.Unzeroed(slabBytes)
		s.free = s.whole
	}
	b := s.free[:0:n]
	s.free = s.free[n:]
	return b
}

// Reader reads messages from a log.
type Reader struct {
	Log interface {
		Read(ref logapi.Ref, size int, dst []byte) ([]byte, error)
	}
	Store *storage.Log // the log that implements Log, if that is a local one; otherwise nil
}

// maxUncheckedReadBytes is the size up to which a command is read without looking up its length first. A larger message may be compressed,
// and reading its full uncompressed size would then cost more than the lookup.
const maxUncheckedReadBytes = 32 << 10

// Read fills m with the message in the command at ref, or in a part of it, and returns its deaths. The body is stored in memory from in.
func (r *Reader) Read(in *Slab, ref logapi.Ref, part uint8, size uint32, m *model.Message) ([]model.Death, error) {
	var env model.Envelope
	cmd, err := r.readEnvelope(&env, in, ref, part, size)
	if err == nil && env.Saved != 0 {
		cmd, err = Expand(&env, cmd)
	}
	if err != nil {
		return nil, err
	}
	return fill(m, cmd, &env)
}

// ReadID returns the ID of the message that Read would return. It rewinds scratch, which may be nil, and does not decompress the body.
func (r *Reader) ReadID(scratch *Slab, ref logapi.Ref, part uint8, size uint32) (string, error) {
	if scratch != nil {
		scratch.Rewind()
	}
	var env model.Envelope
	_, err := r.readEnvelope(&env, scratch, ref, part, size)
	return env.IDText(), err
}

// AppendStored appends the command at ref, or a part of it, for ReadStored in another process.
func (r *Reader) AppendStored(dst []byte, ref logapi.Ref, part uint8) ([]byte, error) {
	all, err := r.Log.Read(ref, 0, dst)
	if err != nil || part == 0 {
		return all, err
	}
	found, err := model.PartOf(all[len(dst):], part)
	return append(all[:len(dst)], found...), err
}

// ReadStored is like Reader.Read, for the result of AppendStored.
func ReadStored(in *Slab, stored []byte, part uint8, size uint32, m *model.Message) ([]model.Death, error) {
	var env model.Envelope
	var err error
	cmd := append(in.alloc(max(len(stored), int(size))+model.MessageRoom), stored...)
	if part == 0 {
		err = env.Find(cmd)
	} else {
		err = env.FindIn(cmd)
	}
	if err == nil && env.Saved != 0 {
		cmd, err = Expand(&env, cmd)
	}
	if err != nil {
		return nil, err
	}
	return fill(m, cmd, &env)
}

// ReadCompressed is like Read, but does not decompress the body.
func (r *Reader) ReadCompressed(ref logapi.Ref, part uint8, size uint32, m *model.Message) (*model.Compressed, []model.Death, error) {
	var env model.Envelope
	cmd, err := r.readEnvelope(&env, nil, ref, part, size)
	if err != nil {
		return nil, nil, err
	}
	deaths, err := fill(m, cmd, &env)
	if err != nil || env.Saved == 0 {
		return nil, deaths, err
	}
	return &model.Compressed{Block: env.Body, Saved: env.Saved}, deaths, nil
}

// readEnvelope reads the command at ref, or a part of it, and finds the message in it. The memory is not shared, and has room for the body
// as it was published. A small message for a consumer is not copied if the log can hand out its memory. The returned slice has room for an
// id at its end.
func (r *Reader) readEnvelope(env *model.Envelope, in *Slab, ref logapi.Ref, part uint8, size uint32) (cmd []byte, err error) {
	if part != 0 {
		return r.readPart(env, in, ref, part, size)
	}
	if in != nil && in.Sequential && size <= MostInSlab && r.Store != nil {
		if _, ok := r.Store.Take(storage.Position(ref), int(size), env.FindPlain); ok {
			return in.alloc(2 * model.GeneratedIDBytes), nil
		}
	}
	known := int(size)
	if known > maxUncheckedReadBytes {
		known = 0
	}
	if in != nil && in.manyTargets && size <= MostInSlab {
		return r.readWithoutTargets(env, in, ref, size)
	}
	cmd, err = r.Log.Read(ref, known, in.alloc(int(size)+model.MessageRoom))
	if err == nil {
		err = env.Find(cmd)
	}
	if in != nil && len(cmd)-len(env.Body) > manyTargetsBytes {
		found, _ := model.MessageOf(cmd) // Find has reported an error
		in.manyTargets = len(cmd)-len(found) > manyTargetsBytes
	}
	return cmd, err
}

// manyTargetsBytes is the size of a list of targets from which a second copy of the message costs less than memory for the list.
const manyTargetsBytes = 256

// readWithoutTargets keeps only the message of a command. The targets of a wide fanout are larger than a small message, and each of its
// queues would otherwise allocate them for each delivery.
func (r *Reader) readWithoutTargets(env *model.Envelope, in *Slab, ref logapi.Ref, size uint32) (b []byte, err error) {
	whole, _ := commandBuffers.Get().(*[]byte) // The pool holds no other type.
	defer commandBuffers.Put(whole)
	*whole, err = r.Log.Read(ref, int(size), (*whole)[:0])
	if err != nil {
		return nil, err
	}
	found, err := model.MessageOf(*whole)
	if err != nil {
		return nil, err
	}
	in.manyTargets = len(*whole)-len(found) > manyTargetsBytes
	b = append(in.alloc(len(found)+model.MessageRoom), found...)
	message := wire.NewReader(b)
	env.Decode(&message)
	return b, message.Err()
}

// readPart reads a part of a transaction into memory of its own.
func (r *Reader) readPart(env *model.Envelope, in *Slab, ref logapi.Ref, part uint8, size uint32) (b []byte, err error) {
	whole, _ := commandBuffers.Get().(*[]byte) // The pool holds no other type.
	defer commandBuffers.Put(whole)
	*whole, err = r.Log.Read(ref, 0, (*whole)[:0])
	if err != nil {
		return nil, err
	}
	found, err := model.PartOf(*whole, part)
	if err != nil {
		return nil, err
	}
	b = append(in.alloc(max(len(found), int(size))+model.MessageRoom), found...)
	return b, env.FindIn(b)
}

func fill(m *model.Message, cmd []byte, env *model.Envelope) (deaths []model.Death, err error) {
	if len(env.Deaths) > 0 {
		deaths, err = model.DecodeDeaths(env.Deaths)
		if err != nil {
			return nil, err
		}
	}
	err = env.Message(cmd, m)
	if len(m.Body) >= minDetachedBytes || len(env.Job) >= minDetachedBytes {
		m.Detach()
	}
	if len(env.Job) >= max(minDetachedBytes, len(m.Body)) { // a small body must not keep the journal of its dead letter alive
		m.Body = slices.Clip(slices.Clone(m.Body))
	}
	return deaths, err
}

// minDetachedBytes is the body size from which copying the other fields of the message is negligible in comparison.
const minDetachedBytes = 16 << 10

// commandBuffers holds buffers for reading a whole command when only a part of it is needed.
var commandBuffers = sync.Pool{New: func() any { return new([]byte) }}
