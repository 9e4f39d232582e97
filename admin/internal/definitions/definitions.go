package definitions

import (
	"context"
	"io"

	"github.com/boursemq/bourse"
)

// Limits of a file. Package admin repeats them, so that its documentation shows the values.
const (
	MaxBytes    = 64 << 20
	MaxEntries  = 500_000 // in all top-level lists together, and in any one nested list
	MaxPolicies = 10_000  // of the virtual host that is read
)

// Options is admin.DefinitionsOptions, which documents the fields.
type Options struct {
	VHost string
	AMQP  bool
}

// Result is one converted virtual host.
type Result struct {
	VHost        string
	Declarations []bourse.Declaration // exchanges, then queues, then bindings
	Omissions    []Omission
}

// Read implements admin.ReadDefinitions.
func Read(r io.Reader, o Options) (Result, error) {
	f, err := Parse(r)
	if err != nil {
		return Result{}, err
	}
	return f.Convert(context.Background(), o, nil)
}

// Import implements admin.ImportDefinitions.
func Import(ctx context.Context, b *bourse.Broker, r io.Reader, o Options) (Result, error) {
	f, err := Parse(r)
	if err != nil {
		return Result{}, err
	}
	result, err := f.Convert(ctx, o, b)
	if err == nil && len(result.Declarations) > 0 {
		err = b.Declare(ctx, result.Declarations...)
	}
	if err != nil {
		return Result{}, err
	}
	return result, nil
}
