// Package sample makes message bodies for tests.
package sample

import (
	"math/rand/v2"

	"github.com/boursemq/bourse/internal/model"
)

// Text returns n bytes that compress well.
func Text(n int) []byte {
	r := rand.New(rand.NewPCG(1, uint64(n)))
	var b []byte
	for len(b) < n {
		b = append(b, []string{"order ", "invoice ", "customer ", "address ", "paid, ", "sent. "}[r.IntN(6)]...)
	}
	return b[:n]
}

// Noise returns n bytes that do not compress.
func Noise(n int) []byte {
	r := rand.New(rand.NewPCG(2, uint64(n)))
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// CompressedCommand returns an enqueue command whose body is block, and claims to expand by saved bytes.
func CompressedCommand(block []byte, saved int) []byte {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, 1), []model.QueueID{1})
	body := &model.Compressed{Block: block, Saved: saved}
	return model.AppendCompressed(cmd, &model.Message{RoutingKey: "key"}, body, model.MessageID{Instance: 1, Number: 2}, nil)
}
