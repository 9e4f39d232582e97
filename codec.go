package bourse

import (
	"context"
	"encoding/json"
	"fmt"
)

// Codec converts values of T to message bodies and back. Publishers and handlers use the same one, so that they agree.
type Codec[T any] interface {
	// Encode returns the body for v, for Message.Body. The caller owns it.
	Encode(v T) ([]byte, error)
	// Decode returns the value in body, and does not keep body.
	Decode(body []byte) (T, error)
}

// JSON is the Codec of encoding/json.
func JSON[T any]() Codec[T] { return jsonCodec[T]{} }

type jsonCodec[T any] struct{}

func (jsonCodec[T]) Encode(v T) ([]byte, error) { return json.Marshal(v) }

func (jsonCodec[T]) Decode(body []byte) (T, error) {
	var v T
	err := json.Unmarshal(body, &v)
	return v, err
}

// Handle makes a Handler from a function that takes a T. A body that cannot be decoded is rejected, because it would
// fail each time.
func Handle[T any](codec Codec[T], h func(ctx context.Context, v T, d *Delivery) error) Handler {
	return func(ctx context.Context, d *Delivery) error {
		v, err := codec.Decode(d.Body)
		if err != nil {
			return Reject(fmt.Errorf("decode the body: %w", err))
		}
		return h(ctx, v, d)
	}
}
