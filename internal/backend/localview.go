package backend

import "context"

type localViewKey struct{}

// LocalView returns a context for queries that must answer without a quorum. A node of a cluster then reports the declarations and the
// consumers as it knows them, so a result may be outdated, and "not found" may be wrong. A broker in this process also
// answers after Close, with its last state.
func LocalView(ctx context.Context) context.Context {
	return context.WithValue(ctx, localViewKey{}, true)
}

// IsLocalView reports whether ctx comes from LocalView.
func IsLocalView(ctx context.Context) bool { return ctx.Value(localViewKey{}) != nil }
