package admin

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/admin/internal/availability"
	"github.com/boursemq/bourse/internal/errtext"
)

// The routes that declare and delete queues, exchanges and bindings, and that list exchanges and bindings.

func (s *server) putQueue(r *request) (any, error) {
	q, err := apijson.ReadQueue(r.name, func(into any) error { return r.decode(maxRequestBytes, into) })
	if err != nil {
		return nil, err
	}
	q.Replicas = replicasToDeclare(r, q.Replicas)
	return respondWithQueue(r, q, s.b.Declare(r.ctx, q))
}

// patchQueue applies the request to the current settings as a JSON Merge Patch: null restores the default of a setting.
func (s *server) patchQueue(r *request) (any, error) {
	if _, err := s.b.Mark(r.ctx, r.name); err != nil { // This makes a cluster node catch up, so that the settings are current.
		return nil, err
	}
	have, _ := r.read.Queue(r.name)
	have.Name = r.name
	q, err := apijson.PatchQueue(have, func(into any) ([]string, error) {
		return r.decodeRequired(maxRequestBytes, into, `{"max_length": 1000}`)
	})
	if err != nil {
		return nil, err
	}
	if q.Note != have.Note { // Update would ignore the new note.
		q.Note = errtext.Short(q.Note) // Nothing has checked its length.
		differs := bourse.FieldDiff{Field: "Note", Have: have.Note, Want: q.Note}
		err = &bourse.PreconditionError{Object: fmt.Sprintf("queue %q", q.Name), Fields: []bourse.FieldDiff{differs}}
	} else {
		err = s.b.Update(r.ctx, q)
	}
	return respondWithQueue(r, q, err)
}

// respondWithQueue returns the settings of a queue after the declaration or update q, or else the error of that call.
func respondWithQueue(r *request, q bourse.Queue, err error) (any, error) {
	have, ok := r.read.Queue(q.Name)
	if !ok {
		have = q
	}
	if err != nil {
		return nil, withDifferences(err, apijson.EncodeQueue(have), apijson.EncodeQueue(q))
	}
	return apijson.EncodeQueue(have), nil
}

func (s *server) deleteQueue(r *request) (any, error) {
	only := bourse.DeleteOnly{IfUnused: r.flag("if_unused"), IfEmpty: r.flag("if_empty")}
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.DeleteIf(r.ctx, only, bourse.Queue{Name: r.name})
}

// withDifferences rewords a *PreconditionError with the API's field names and values. It returns other errors unchanged.
func withDifferences(err error, have, want any) error {
	differs, ok := errors.AsType[*bourse.PreconditionError](err)
	if !ok || len(differs.Fields) == 0 {
		return err
	}
	e, texts := apierror.From(err), []string{}
	for _, f := range differs.Fields {
		field := apierror.MemberName(f.Field)
		had, wanted := valueInJSON(have, field), valueInJSON(want, field)
		e.Differences = append(e.Differences, apierror.Difference{Field: field, Have: had, Want: wanted})
		texts = append(texts, fmt.Sprintf("%s is %.100s, not %.100s", field, string(had), string(wanted)))
	}
	e.Field = e.Differences[0].Field
	e.Message = differs.Object + " exists with other settings: " + strings.Join(texts, "; ")
	return e
}

// valueInJSON returns a field of v, such as retry.min_ms, or null.
func valueInJSON(v any, field string) json.RawMessage {
	value, _ := json.Marshal(v) // Marshal cannot fail for a declaration.
	for name := range strings.SplitSeq(field, ".") {
		var members map[string]json.RawMessage
		if json.Unmarshal(value, &members) != nil || members[name] == nil {
			return json.RawMessage("null")
		}
		value = members[name]
	}
	return value
}

// declaredOf returns the declarations of one kind that keep accepts.
func declaredOf[D bourse.Declaration](from *availability.Reader, keep func(D) bool) (all []D) {
	for _, d := range from.Declarations() {
		if d, ok := d.(D); ok && keep(d) {
			all = append(all, d)
		}
	}
	return all
}

type exchangeJSON struct {
	Name       string `json:"name"`
	Type       string `json:"type"`
	Durable    *bool  `json:"durable"`
	Alternate  string `json:"alternate_exchange,omitempty"`
	AutoDelete bool   `json:"auto_delete,omitempty"`
	Internal   bool   `json:"internal,omitempty"`
	Note       string `json:"note,omitempty"`

	HashHeader   string `json:"hash_header,omitempty"`
	HashProperty string `json:"hash_property,omitempty"`
	Delayed      bool   `json:"delayed,omitempty"`
	DelayQueue   string `json:"delay_queue,omitempty"` // read only
}

var exchangeKindsInJSON = []string{"direct", "fanout", "topic", "headers", "consistent-hash"}

func exchangeToJSON(ex bourse.Exchange) exchangeJSON {
	j := exchangeJSON{
		Name: ex.Name, Type: exchangeKindsInJSON[ex.Kind], Durable: new(!ex.Transient), Alternate: ex.Alternate,
		AutoDelete: ex.AutoDelete, Internal: ex.Internal, Note: ex.Note,
		HashHeader: ex.HashHeader, HashProperty: ex.HashProperty, Delayed: ex.Delayed,
	}
	if ex.Delayed {
		j.DelayQueue = bourse.DelayQueueName(ex.Name)
	}
	return j
}

func (s *server) listExchanges(r *request) (any, error) {
	searched := r.searchFilter()
	window, part := windowOf(r, declaredOf(r.read, func(ex bourse.Exchange) bool { return searched(ex.Name) }))
	list := make([]exchangeJSON, len(part))
	for i, ex := range part {
		list[i] = exchangeToJSON(ex)
	}
	return struct {
		windowJSON
		Exchanges []exchangeJSON `json:"exchanges"`
	}{window, list}, r.paramErr
}

func (s *server) getExchange(r *request) (any, error) {
	if r.name == "" {
		return exchangeToJSON(bourse.Exchange{}), nil
	}
	if ex, ok := r.read.Exchange(r.name); ok {
		return exchangeToJSON(ex), nil
	}
	return nil, apierror.New("no_exchange", "there is no exchange %.255q", r.name)
}

func (s *server) putExchange(r *request) (any, error) {
	j := exchangeJSON{Name: r.name}
	if err := r.decode(maxRequestBytes, &j); err != nil {
		return nil, err
	}
	kind, err := apijson.IndexOfName("type", cmp.Or(j.Type, exchangeKindsInJSON[0]), exchangeKindsInJSON)
	switch {
	case err != nil:
		return nil, err
	case j.Name != r.name:
		return nil, apierror.Invalid("name", "is %.255q in the body and %.255q in the URL", j.Name, r.name)
	}
	ex := bourse.Exchange{
		Name: r.name, Kind: bourse.ExchangeKind(kind), Alternate: j.Alternate, Transient: j.Durable != nil && !*j.Durable,
		AutoDelete: j.AutoDelete, Internal: j.Internal, Note: j.Note,
		HashHeader: j.HashHeader, HashProperty: j.HashProperty, Delayed: j.Delayed,
	}
	err = s.b.Declare(r.ctx, ex)
	have, ok := r.read.Exchange(r.name) // An exchange that already existed has kept its note.
	if !ok {
		have = ex
	}
	if err != nil {
		return nil, withDifferences(err, exchangeToJSON(have), exchangeToJSON(ex))
	}
	return exchangeToJSON(have), nil
}

func (s *server) deleteExchange(r *request) (any, error) {
	only := bourse.DeleteOnly{IfUnused: r.flag("if_unused")}
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.DeleteIf(r.ctx, only, bourse.Exchange{Name: r.name})
}

type bindingJSON struct {
	Exchange    string            `json:"exchange"`
	Queue       string            `json:"queue,omitempty"`
	Destination string            `json:"destination,omitempty"`
	RoutingKey  string            `json:"routing_key"`
	Headers     map[string]any    `json:"headers,omitempty"`
	HeaderTypes map[string]string `json:"header_types,omitempty"`
	Weight      int               `json:"weight,omitempty"`
	Note        string            `json:"note,omitempty"`

	WeightFactor int `json:"weight_factor,omitempty"`
}

func (s *server) listBindings(r *request) (any, error) {
	is := func(param, value string) bool { return !r.query.Has(param) || r.query.Get(param) == value }
	window, part := windowOf(r, declaredOf(r.read, func(d bourse.Binding) bool {
		return is("exchange", d.Exchange) && is("queue", d.Queue) && is("destination", d.Destination)
	}))
	list := make([]bindingJSON, len(part))
	for i, d := range part {
		list[i] = bindingJSON{
			Exchange: d.Exchange, Queue: d.Queue, Destination: d.Destination, RoutingKey: d.Key, Weight: d.Weight, Note: d.Note,
			WeightFactor: d.WeightFactor,
		}
		list[i].Headers, list[i].HeaderTypes = apijson.EncodeHeaders(d.Headers)
	}
	return struct {
		windowJSON
		Bindings []bindingJSON `json:"bindings"`
	}{window, list}, r.paramErr
}

func (r *request) binding() (bourse.Binding, error) {
	var j bindingJSON
	if err := r.decode(maxRequestBytes, &j); err != nil {
		return bourse.Binding{}, err
	}
	headers, err := apijson.DecodeHeaders(j.Headers, j.HeaderTypes)
	return bourse.Binding{
		Exchange: j.Exchange, Queue: j.Queue, Destination: j.Destination, Key: j.RoutingKey, Headers: headers, Weight: j.Weight,
		WeightFactor: j.WeightFactor, Note: j.Note,
	}, err
}

func (s *server) putBinding(r *request) (any, error) {
	d, err := r.binding()
	if err != nil {
		return nil, err
	}
	return nil, s.b.Declare(r.ctx, d)
}

func (s *server) deleteBinding(r *request) (any, error) {
	d, err := r.binding()
	if err != nil {
		return nil, err
	}
	return nil, s.b.Delete(r.ctx, d)
}
