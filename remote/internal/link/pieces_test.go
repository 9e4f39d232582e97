package link

// Goal: a paced link delivers every frame once and in the order of its class, wherever its connections break, and a peer cannot make it
// spend memory on pieces that have not arrived. Method: two links exchange their bytes step by step, without goroutines.

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/outbound"
)

func paced() *Link { return New(func() {}, 10*time.Second, 0) }

// scripted is a connection whose Read is a function.
type scripted struct {
	read func(p []byte) (int, error)
	io.Writer
}

func (s scripted) Read(p []byte) (int, error) { return s.read(p) }

func feed(l *Link, stream []byte, maxFrame int) (bodies [][]byte, err error) {
	err = l.Run(scripted{bytes.NewReader(stream).Read, io.Discard}, 0, maxFrame, func(_ byte, body []byte) error {
		bodies = append(bodies, body)
		return nil
	})
	return bodies, err
}

// transfer gives from a new connection to to, which breaks after limit bytes. from writes one window at most, and is then acknowledged by
// the next call, as by a handshake.
func transfer(t *testing.T, from, to *Link, limit int, handle func(kind byte, body []byte) error) {
	var wire bytes.Buffer
	flush := func([]byte) (int, error) {
		from.Flush()
		return 0, io.EOF
	}
	require.ErrorIs(t, from.Run(scripted{flush, &wire}, to.Received(), 0, nil), io.EOF)
	wire.Truncate(min(limit, wire.Len()))
	require.Error(t, to.Run(scripted{wire.Read, io.Discard}, 0, 1<<20, handle))
}

func TestFramesArriveOnceAndInTheOrderOfTheirClass(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	noise := make([]byte, 200<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	var budget outbound.Budget
	budget.Init(1 << 30)
	from, to := paced(), paced()
	defer from.Close()
	const ordered, prompt = 1, 2
	var sent, got [prompt + 1][][]byte
	var promptBefore []int // for each ordered frame, the prompt frames that were queued before it
	handle := func(kind byte, body []byte) error {
		if kind == ordered {
			require.GreaterOrEqual(t, len(got[prompt]), promptBefore[len(got[ordered])], "an ordered frame overtakes nothing")
		}
		got[kind] = append(got[kind], body)
		return nil
	}
	for range 300 {
		body := noise[rng.IntN(1000):][:rng.IntN(1<<rng.IntN(18))]
		switch n := len(body); {
		case n <= MaxPromptBytes && rng.IntN(2) == 0:
			from.End(append(from.BeginAs(Prompt, prompt), body...))
			sent[prompt] = append(sent[prompt], body)
			continue
		case n > 100 && rng.IntN(2) == 0:
			first := outbound.Part{Body: budget.Keep(body[10:n/2], nil)}
			second := outbound.Part{Body: budget.Keep(body[n/2:n-10], nil), After: slices.Clone(body[n-10:])}
			from.EndWith(append(from.Begin(ordered), body[:10]...), first, second)
		default:
			from.End(append(from.BeginAs([]Class{Ordered, Bulk}[rng.IntN(2)], ordered), body...))
		}
		sent[ordered] = append(sent[ordered], body)
		promptBefore = append(promptBefore, len(sent[prompt]))
		for range rng.IntN(4) {
			transfer(t, from, to, rng.IntN(firstWindowBytes), handle)
		}
	}
	for i := 0; from.Backlog() > 0 && i < 1000; i++ {
		transfer(t, from, to, firstWindowBytes, handle)
	}
	require.Zero(t, from.Backlog())
	for kind := range sent {
		require.True(t, slices.EqualFunc(sent[kind], got[kind], bytes.Equal))
	}
}

// A budget that is short of room evicts a body again and again. Here the test does that, before each window.
func TestAnEvictedBodyIsNotReadAgainForEachSmallPiece(t *testing.T) {
	var budget outbound.Budget
	budget.Init(1 << 30)
	data, reads, arrived := bytes.Repeat([]byte("seven b"), 4*batchBytes/7), 0, []byte(nil)
	body := budget.Keep(data, func() ([]byte, error) {
		reads++
		return data, nil
	})
	from, to := paced(), paced()
	from.EndWith(from.Begin(1), outbound.Part{Body: body})
	for i := 0; arrived == nil && i < 100; i++ {
		body.Release()
		transfer(t, from, to, len(data), func(_ byte, body []byte) error {
			arrived = body
			return nil
		})
	}
	require.True(t, bytes.Equal(data, arrived))
	require.InDelta(t, 4, reads, 1)
}

// announce returns the first piece of a frame, with n bytes of its body.
func announce(kind byte, bodyBytes, n int) []byte {
	header := append(binary.LittleEndian.AppendUint32(nil, uint32(bodyBytes)), kind)
	return frame(kindPiece, append(header, make([]byte, n)...))
}

func TestPiecesAreCheckedBeforeMemoryIsSpent(t *testing.T) {
	const limit = 100 << 20
	for says, stream := range map[string][]byte{
		"the limit is 104857600": announce(1, limit+1, 0),
		"the limit is 262144":    append(binary.LittleEndian.AppendUint32(nil, limit), kindPiece),
		"lacks only 10":          slices.Concat(announce(1, 20, 10), announce(1, 20, 10)),
		"lacks only 25":          announce(1, 20, 21),
		"has no header":          frame(kindPiece, []byte{1}),
		"kind 255 is sent in":    announce(kindPiece, 20, 10),
		"kind 0 is sent in":      announce(kindAck, 1, 1),
		"malformed mark":         frame(kindMark, []byte{1}),
		"EOF":                    slices.Concat(announce(1, limit, 2000), frame(kindPiece, make([]byte, 2000))),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		bodies, err := feed(paced(), stream, limit)
		runtime.ReadMemStats(&after)
		require.Empty(t, bodies)
		require.ErrorContains(t, err, says)
		if says != "EOF" {
			require.ErrorIs(t, err, ErrProtocol)
		}
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20), says)
	}
}

func FuzzPieces(f *testing.F) {
	f.Add(slices.Concat(announce(1, 20, 10), frame(2, []byte("between")), frame(kindMark, nil), frame(kindPiece, make([]byte, 10))))
	f.Add(slices.Concat(announce(1, 0, 0), frame(kindAck, []byte{0}), announce(kindPiece, 20, 10)))
	f.Add(slices.Concat(frame(1, nil), frame(kindAck, binary.AppendUvarint(nil, 9000)), frame(1, nil), frame(kindPiece, nil)))
	f.Fuzz(func(t *testing.T, stream []byte) {
		const limit = 4000
		l, delivered := paced(), 0
		l.End(append(l.Begin(1), make([]byte, 2*firstWindowBytes)...))
		err := l.Run(scripted{bytes.NewReader(stream).Read, io.Discard}, 0, limit, func(_ byte, body []byte) error {
			require.LessOrEqual(t, len(body), limit)
			delivered += HeaderBytes + len(body)
			l.Flush()
			l.Rest()
			return nil
		})
		require.Error(t, err)
		require.LessOrEqual(t, uint64(delivered+len(l.assembly.frame)), l.Received())
		require.LessOrEqual(t, l.assembly.total, HeaderBytes+limit)
		require.GreaterOrEqual(t, l.Backlog(), int64(0))
		require.GreaterOrEqual(t, l.window.bytes, minWindowBytes)
	})
}
