package client

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// declaring holds the declarations of a call. They are fitted to the server each time the call is sent, because the call may begin without
// a session, or be resent to a server of another release.
type declaring struct {
	all     []model.Declaration
	encode  func([]model.Declaration) []byte
	omitted atomic.Pointer[[]string] // the settings that the latest server has not got
}

func declarations(all []model.Declaration) protocol.Declarations {
	return protocol.Declarations{All: all}
}

// declare makes a call whose arguments hold ds.
func declare[A, R any](
	ctx context.Context, c *Client, call protocol.Call[A, R], ds []model.Declaration, arguments func([]model.Declaration) A,
) (R, error) {
	r := newCall(call, arguments(ds))
	r.query = call.Name == protocol.Check.Name
	r.declaring = &declaring{all: ds, encode: func(all []model.Declaration) []byte { return codec.Append(nil, arguments(all)) }}
	result, err := exchange[R](ctx, c, r, nil)
	if omitted := r.declaring.omitted.Load(); omitted != nil && err == nil && !r.query {
		c.Log.Info("JobQueue goes without settings that the server lacks; after its upgrade, Update adds them", "settings", *omitted)
	}
	return result, err
}

// argumentsOf returns the arguments of a call for the server of s. They are never longer than r.payload.
func (s *session) argumentsOf(r *request) []byte {
	if r.hasRows && !slices.Contains(s.features, protocol.KeepOrigin.Name) {
		return withoutRows(r.payload)
	}
	d := r.declaring
	if d == nil {
		return r.payload
	}
	d.omitted.Store(nil)
	server := protocol.KnownSettings(s.features)
	if server.All() {
		return r.payload
	}
	all := slices.Clone(d.all)
	if omitted := model.OmitOptional(all, server.Lacks); omitted != nil {
		d.omitted.Store(&omitted)
	}
	return d.encode(all)
}
