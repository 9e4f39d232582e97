package localengine

// Goal: a memory log accounts for its memory, gives it back, and reuses none that a reader needs.
// Method: commands are kept and freed, and the state of the log is compared with what they need.

import (
	"bytes"
	"math/rand"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// keepsSome is a machine that keeps each command that brings a message until it is told to free it.
type keepsSome struct {
	logapi.Machine
	kept []logapi.Ref
	rng  *rand.Rand
}

func (k *keepsSome) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	for i := range entries {
		if k.rng.Intn(4) > 0 {
			bodies.Keep(entries[i].Ref, 1)
			k.kept = append(k.kept, entries[i].Ref)
		}
		for len(k.kept) > 0 && k.rng.Intn(2) == 0 {
			j := k.rng.Intn(len(k.kept))
			bodies.Free(k.kept[j])
			k.kept[j] = k.kept[len(k.kept)-1]
			k.kept = k.kept[:len(k.kept)-1]
		}
		if len(k.kept) > 500 || k.rng.Intn(5000) == 0 {
			for _, ref := range k.kept {
				bodies.Free(ref)
			}
			k.kept = nil
		}
	}
}

// sized is a proposal of that many bytes.
type sized int

func (n sized) AppendTo(dst []byte) []byte {
	return append(append(dst, byte(model.CmdEnqueue)), make([]byte, n)...)
}

func (sized) Durable() bool { return false }

func (sized) Done(logapi.Answer, error) {}

// keepsLast is a machine that keeps as many commands as most says, and frees the older ones.
type keepsLast struct {
	logapi.Machine
	kept []logapi.Ref
	most int
}

func (k *keepsLast) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	for i := range entries {
		bodies.Keep(entries[i].Ref, 1)
		k.kept = append(k.kept, entries[i].Ref)
	}
	for len(k.kept) > k.most {
		bodies.Free(k.kept[0])
		k.kept = k.kept[1:]
	}
}

func TestMemoryLogHolds(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	k := &keepsSome{rng: rng}
	l := NewMemoryLog(k, nil)
	l.gate = &admit.Gate{}
	empty := 0
	for range 20_000 {
		size := sized(rng.Intn(3000))
		if rng.Intn(20) == 0 {
			size = sized(rng.Intn(100_000))
		}
		require.NoError(t, l.Propose(size))
		slabs, bytes, n := map[*memorySlab]bool{}, int64(0), int64(0)
		for i := range l.kept {
			c := &l.kept[i]
			if c.cmd == nil {
				continue
			}
			n++
			if c.slab == nil {
				bytes += int64(len(c.cmd))
			} else if !slabs[c.slab] {
				slabs[c.slab] = true
				if c.slab == l.open {
					bytes += int64(len(c.slab.all) - len(c.slab.rest))
				} else {
					bytes += memorySlabBytes
				}
			}
		}
		if held := l.gate.Usage().Transient; held != bytes+keptBytes*n || n == 0 && held != 0 {
			t.Fatalf("%d held, %d in %d commands", held, bytes, n)
		}
		if n == 0 {
			empty++
		}
	}
	require.Positive(t, empty)
	require.NoError(t, l.Close())
	require.Zero(t, l.gate.Usage().Transient)
}

// After a long queue in memory was emptied, its memory is released, and an old reference does not lead to a new message.
func TestMemoryLogGivesPlacesBack(t *testing.T) {
	k := &keepsLast{most: 2 * maxPlaces}
	l := NewMemoryLog(k, nil)
	propose := func(most, size int) logapi.Ref {
		k.most = most
		require.NoError(t, l.Propose(sized(size)))
		return k.kept[len(k.kept)-1]
	}
	reads := func(ref logapi.Ref, size int) {
		cmd, err := l.Read(ref, 0, nil)
		require.NoError(t, err)
		require.Len(t, cmd, 1+size)
	}
	old := propose(2*maxPlaces, 10)
	for range maxPlaces {
		propose(2*maxPlaces, 10)
	}
	reads(propose(1, 15), 15)
	require.NotEmpty(t, l.kept, "one is still there")
	k.most = 0
	require.NoError(t, l.Propose(sized(10)))
	require.Zero(t, cap(l.kept))
	require.Zero(t, cap(l.free))
	ref := propose(1, 20)
	require.Equal(t, uint32(old), uint32(ref), "the place is another")
	reads(ref, 20)
	_, err := l.Read(old, 0, nil)
	require.ErrorIs(t, err, engine.ErrStorage)
}

func TestMemoryLogWaitsForReaders(t *testing.T) {
	k := new(keeper)
	l := NewMemoryLog(k, nil)
	cmd := func(b byte) rawProposal {
		return append(rawProposal{byte(model.CmdEnqueue)}, bytes.Repeat([]byte{b}, 1000)...)
	}
	require.NoError(t, l.Propose(cmd('a')))
	first := k.last
	l.readers.Add(1)
	found := l.find(first)
	require.Equal(t, []byte(cmd('a')), found)
	for range 500 {
		require.NoError(t, l.Propose(cmd('b')))
		require.NotEqual(t, first, k.last)
	}
	require.Equal(t, []byte(cmd('a')), found, "it was written to while it was read")
	require.NotEmpty(t, l.retired)
	_, err := l.Read(first, 0, nil)
	require.ErrorIs(t, err, engine.ErrStorage)
	l.readers.Add(-1)
	require.NoError(t, l.Propose(cmd('c')))
	require.Empty(t, l.retired)
	got, err := l.Read(k.last, 0, nil)
	require.NoError(t, err)
	require.Equal(t, []byte(cmd('c')), got)
}

// keeper is a Machine that keeps each command with a message, and frees the one that it kept before.
type keeper struct {
	logapi.Machine
	last logapi.Ref
}

func (k *keeper) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	for i := range entries {
		bodies.Keep(entries[i].Ref, 1)
		if k.last != 0 {
			bodies.Free(k.last)
		}
		k.last = entries[i].Ref
	}
}

// rawProposal is a command as it is.
type rawProposal []byte

func (p rawProposal) AppendTo(dst []byte) []byte { return append(dst, p...) }

func (p rawProposal) Durable() bool { return false }

func (p rawProposal) Done(logapi.Answer, error) {}
