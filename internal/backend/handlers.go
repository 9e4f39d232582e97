package backend

import "context"

type handlerKey struct{}

// ForHandler returns a context for the calls of a handler. A handler keeps its delivery while it publishes, so at a limit it would wait for
// room that only its own end can make. Its publishes may therefore use the reserves of memory and of disk space.
func ForHandler(ctx context.Context) context.Context {
	return context.WithValue(ctx, handlerKey{}, true)
}

// IsForHandler reports whether ctx comes from ForHandler.
func IsForHandler(ctx context.Context) bool { return ctx.Value(handlerKey{}) != nil }
