package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/definitions"
)

func (s *server) getDefinitions(r *request) (any, error) {
	var file bytes.Buffer
	omissions, err := WriteDefinitions(&file, r.query.Get("vhost"), r.read.Declarations()...)
	return struct {
		Definitions json.RawMessage `json:"definitions"`
		Omissions   []Omission      `json:"omissions"`
	}{file.Bytes(), append([]Omission{}, omissions...)}, err
}

// postDefinitions takes a file in any of its encodings, or the response of getDefinitions.
func (s *server) postDefinitions(r *request) (any, error) {
	dry, opts := r.flag("dry_run"), definitions.Options{VHost: r.query.Get("vhost"), AMQP: r.flag("amqp")}
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	if r.Body == nil {
		return nil, apierror.Invalid("definitions", "are empty")
	}
	if r.ContentLength > MaxDefinitionsBytes {
		return nil, apierror.TooLarge(MaxDefinitionsBytes)
	}
	f, err := definitions.Parse(http.MaxBytesReader(nil, r.Body, MaxDefinitionsBytes))
	if limited, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, apierror.TooLarge(limited.Limit)
	}
	if err != nil && !errors.Is(err, bourse.ErrInvalid) {
		return nil, unreadableBody(err)
	}
	var d definitions.Result
	if err == nil {
		d, err = f.Convert(r.ctx, opts, s.b)
	}
	if bad, ok := errors.AsType[*bourse.InvalidError](err); ok { // The field belongs to the file, so its name is not translated.
		return nil, apierror.Invalid(bad.Field, "%s", bad.Reason)
	} else if err != nil {
		return nil, err
	}
	response := struct {
		VHost     string     `json:"vhost"`
		Exchanges int        `json:"exchanges"`
		Queues    int        `json:"queues"`
		Bindings  int        `json:"bindings"`
		Omissions []Omission `json:"omissions"`
		DryRun    bool       `json:"dry_run"`
	}{VHost: d.VHost, Omissions: append([]Omission{}, publicOmissions(d.Omissions)...), DryRun: dry}
	for _, declaration := range d.Declarations {
		switch declaration.(type) {
		case bourse.Exchange:
			response.Exchanges++
		case bourse.Queue:
			response.Queues++
		default:
			response.Bindings++
			continue
		}
		if !dry {
			continue
		}
		if err := s.b.CheckContext(r.ctx, declaration); err != nil && !isMissing(err) {
			return nil, err
		}
	}
	if !dry && len(d.Declarations) > 0 {
		err = s.b.Declare(r.ctx, d.Declarations...)
	}
	return response, err
}

func isMissing(err error) bool {
	return errors.Is(err, bourse.ErrNotFound) || errors.Is(err, bourse.ErrNoExchange)
}
