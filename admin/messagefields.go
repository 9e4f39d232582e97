package admin

import (
	"cmp"
	"encoding/base64"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/flow"
)

// fieldsJSON has the fields of a bourse.Message whose JSON is the same in a publish, a schedule, a queue and the record of a job. A new
// field belongs here.
type fieldsJSON struct {
	Exchange    string            `json:"exchange"`
	RoutingKey  string            `json:"routing_key"`
	MoreKeys    []string          `json:"more_keys,omitempty"`
	GroupID     string            `json:"group_id,omitempty"`
	Timestamp   apijson.Time      `json:"timestamp,omitzero"`
	Expiration  *apijson.Millis   `json:"expiration_ms,omitempty"`
	Timeout     apijson.Millis    `json:"timeout_ms,omitempty"`
	MaxRetries  *int              `json:"max_retries,omitempty"`
	Retry       *apijson.Retry    `json:"retry,omitempty"`
	Headers     map[string]any    `json:"headers,omitempty"`
	HeaderTypes map[string]string `json:"header_types,omitempty"`
	Properties  string            `json:"properties_base64,omitempty" size:"request"`
}

func fieldsToJSON(m *bourse.Message) fieldsJSON {
	j := fieldsJSON{
		Exchange: m.Exchange, RoutingKey: m.RoutingKey, MoreKeys: m.MoreKeys, GroupID: m.GroupID, Timestamp: apijson.Time(m.Timestamp),
		Expiration: apijson.EncodeTTL(m.TTL), Timeout: apijson.Millis(m.Timeout), MaxRetries: apijson.EncodeRetries(m.MaxRetries),
		Retry: apijson.EncodeBackoff(m.Retry), Properties: base64.StdEncoding.EncodeToString(m.Properties),
	}
	j.Headers, j.HeaderTypes = apijson.EncodeHeaders(m.Headers)
	return j
}

// decode is the inverse of fieldsToJSON.
func (j *fieldsJSON) decode() (bourse.Message, error) {
	headers, wrongHeaders := apijson.DecodeHeaders(j.Headers, j.HeaderTypes)
	properties, wrongProperties := apijson.DecodeBase64("properties_base64", j.Properties)
	retries, wrongRetries := apijson.DecodeRetries(j.MaxRetries)
	return bourse.Message{
		Exchange: j.Exchange, RoutingKey: j.RoutingKey, MoreKeys: j.MoreKeys, GroupID: j.GroupID, Timestamp: time.Time(j.Timestamp),
		TTL: apijson.DecodeTTL(j.Expiration), Timeout: time.Duration(j.Timeout), MaxRetries: retries, Retry: j.Retry.Backoff(),
		Headers: headers, Properties: properties,
	}, cmp.Or(wrongHeaders, wrongProperties, wrongRetries)
}

// storedJSON is a message that the broker has stored, with the beginning of its body.
type storedJSON struct {
	MessageID string `json:"message_id"`
	Kind      string `json:"kind,omitempty"`
	Flow      string `json:"flow,omitempty"`
	Step      string `json:"step,omitempty"`
	Priority  uint8  `json:"priority"`
	fieldsJSON

	BodySize      int    `json:"body_size"`
	Body          string `json:"body,omitempty"`
	BodyBase64    string `json:"body_base64,omitempty"`
	BodyTruncated bool   `json:"body_truncated,omitempty"`
}

// storedToJSON converts m, with up to preview bytes of its body.
func storedToJSON(m *bourse.Message, preview int) storedJSON {
	j := storedJSON{
		MessageID: m.ID, Kind: kindOf(m), Priority: m.Priority, fieldsJSON: fieldsToJSON(m),
		BodySize: len(m.Body), BodyTruncated: len(m.Body) > preview,
	}
	if id, step, ok := flow.Of(*m); ok {
		j.Flow = id
		j.Step = step
	}
	j.Body, j.BodyBase64 = apijson.TextOrBase64(previewOfBody(m.Body, preview))
	return j
}
