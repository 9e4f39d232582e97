package durable_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/durable"
)

// Programs encode a value with a cycle by shadowing the field that closes it. The search for unexported fields must end there too.
func TestAValueWithACycleThatJSONLeavesOut(t *testing.T) {
	type Node struct {
		Parent   *Node
		Children []*Node
	}
	type view struct {
		*Node
		Parent string
	}
	leaf := new(Node)
	leaf.Parent = &Node{Children: []*Node{leaf}}

	calls := 0
	b := start(t, func(ctx context.Context, r *durable.Run) error {
		return step(ctx, r, "load", &calls, view{Node: leaf, Parent: "root"})
	})
	b.RunAll()
	b.RequireEmpty()
	require.Equal(t, 1, calls)
}
