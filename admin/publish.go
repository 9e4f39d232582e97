package admin

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// publishJSON is the JSON form of a bourse.Message that is to be published.
type publishJSON struct {
	fieldsJSON
	Mandatory    bool           `json:"mandatory,omitempty"`
	MessageID    string         `json:"message_id,omitempty"`
	Priority     uint8          `json:"priority,omitempty"`
	DeliveryMode string         `json:"delivery_mode"`
	Delay        apijson.Millis `json:"delay_ms,omitempty"`
	DeliverAt    apijson.Time   `json:"deliver_at,omitzero"`
	Body         *string        `json:"body,omitempty" size:"request"`
	BodyBase64   *string        `json:"body_base64,omitempty" size:"request"`
}

var deliveryModesInJSON = []string{"persistent", "transient"}

func deliveryModeToJSON(m *bourse.Message) string {
	if m.Transient {
		return deliveryModesInJSON[1]
	}
	return deliveryModesInJSON[0]
}

// publishToJSON converts the message of a schedule, and only the fields that such a message can have.
func publishToJSON(m *bourse.Message) publishJSON {
	j := publishJSON{fieldsJSON: fieldsToJSON(m), Priority: m.Priority, DeliveryMode: deliveryModeToJSON(m)}
	if text, encoded := apijson.TextOrBase64(m.Body); encoded != "" {
		j.BodyBase64 = &encoded
	} else {
		j.Body = &text
	}
	return j
}

func (j *publishJSON) message() (bourse.Message, error) {
	mode, wrongMode := apijson.IndexOfName("delivery_mode", cmp.Or(j.DeliveryMode, deliveryModesInJSON[0]), deliveryModesInJSON)
	m, wrongFields := j.decode()
	body, wrongBody := apijson.DecodeBody(j.Body, j.BodyBase64)
	m.Mandatory = j.Mandatory
	m.ID = j.MessageID
	m.Priority = j.Priority
	m.Transient = mode == 1
	m.Delay = time.Duration(j.Delay)
	m.DeliverAt = time.Time(j.DeliverAt)
	m.Body = body
	return m, cmp.Or(wrongMode, wrongFields, wrongBody)
}

// refuseNullBody rejects a null body, so that a value that the client failed to set does not become an empty body. prefix is the path of j
// in the request.
func (j *publishJSON) refuseNullBody(nulls []string, prefix string) error {
	for _, field := range []string{prefix + "body", prefix + "body_base64"} {
		if j.Body == nil && j.BodyBase64 == nil && slices.Contains(nulls, field) {
			return apierror.Invalid(field, `is null, want a string; "" is an empty body`)
		}
	}
	return nil
}

func (r *request) message() (bourse.Message, error) {
	var j publishJSON
	nulls, err := r.decodeRequired(apijson.MaxMessageRequestBytes, &j, `{"body": "hello"}`)
	if err := cmp.Or(err, j.refuseNullBody(nulls, "")); err != nil {
		return bourse.Message{}, err
	}
	if j.Delay > 0 && !j.DeliverAt.IsZero() { // The broker would ignore DeliverAt.
		return bourse.Message{}, apierror.Invalid("deliver_at", "cannot be combined with delay_ms")
	}
	return j.message()
}

// checkUserID rejects the AMQP property user-id. AMQP consumers trust it as the verified name of the publisher, which this handler does not
// know.
func (s *server) checkUserID(m *bourse.Message) error {
	if user, claims := amqpprop.User(m.Properties); claims && !s.opts.Impersonate {
		return apierror.New("denied", "properties_base64 has the AMQP user-id %q, which this handler cannot verify; "+
			"leave it out, publish over AMQP, or set admin.Options.Impersonate", user)
	}
	return nil
}

func (s *server) publishMessage(r *request) (any, error) {
	m, err := r.message()
	if err := cmp.Or(err, s.checkUserID(&m)); err != nil {
		return nil, err
	}
	if m.Exchange == "" && m.RoutingKey == "" && len(m.MoreKeys) == 0 {
		return nil, apierror.Invalid("routing_key", "is empty, and so is exchange: the message cannot be routed")
	}
	all, err := s.b.SubmitBatch(r.ctx, []bourse.Message{m})
	if batch, ok := errors.AsType[*bourse.BatchError](err); ok {
		err = batch.Errs[0]
	}
	return confirmToJSON(all[0], err)
}

func (s *server) enqueueMessage(r *request) (any, error) {
	m, err := r.message()
	err = cmp.Or(err, s.checkUserID(&m))
	switch {
	case err != nil:
		return nil, err
	case m.Exchange != "":
		return nil, apierror.Invalid("exchange",
			"is set, but this route sends straight to the queue; POST /publish goes through an exchange")
	case m.RoutingKey != "" && m.RoutingKey != r.name:
		return nil, apierror.Invalid("routing_key", "is not the name of the queue; POST /publish goes through an exchange")
	case len(m.MoreKeys) > 0:
		return nil, apierror.Invalid("more_keys", "is set, but this route sends to one queue; POST /publish routes by several keys")
	}
	return confirmToJSON(s.b.Submit(r.ctx, r.name, m))
}

func confirmToJSON(sent bourse.Submitted, err error) (any, error) {
	if err != nil {
		e := apierror.From(err)
		if e.Type == "unknown_outcome" || e.Stored > 0 {
			e.MessageID = sent.ID
		}
		return nil, e
	}
	return struct {
		Acked     bool   `json:"acked"`
		MessageID string `json:"message_id"`
		Duplicate bool   `json:"duplicate"`
	}{true, sent.ID, sent.Duplicate}, nil
}
