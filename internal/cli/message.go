package cli

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"strings"
)

// apiMessage is a message in a response of the API.
type apiMessage struct {
	Ref, Seq, State, Exchange string
	Kind, Shard, Flow, Step   string
	ID                        string  `json:"message_id"`
	RoutingKey                string  `json:"routing_key"`
	Group                     string  `json:"group_id"`
	EnqueuedAt                string  `json:"enqueued_at"`
	ReadyAt                   string  `json:"ready_at"`
	ExpiresAt                 string  `json:"expires_at"`
	Age                       float64 `json:"age_ms"`
	Waiting, Orphan           string
	LastError                 string `json:"last_error"`
	LastErrorBase64           []byte `json:"last_error_base64"`
	Progress                  *progress
	LastEntry                 *journalEntry `json:"last_entry"`
	Journal                   []journalEntry
	MaxRetries                json.RawMessage `json:"max_retries"`
	Retry                     json.RawMessage
	Priority                  int
	Deliveries, Failures      int
	Headers                   map[string]json.RawMessage
	MoreKeys                  []string `json:"more_keys"`
	Properties                []byte   `json:"properties_base64"`
	Deaths                    []struct {
		Queue, Reason, Last, Note string
		NoteBase64                []byte `json:"note_base64"`
		Count                     int
	}
	Size      int64 `json:"body_size"`
	Body      string
	Base64    []byte `json:"body_base64"`
	Truncated bool   `json:"body_truncated"`
	Error     string
}

// preview returns the beginning of the body, on one line.
func (m apiMessage) preview() string {
	switch {
	case m.Error != "":
		return "(" + m.Error + ")"
	case m.Base64 != nil:
		return shortened("hex "+hex.EncodeToString(m.Base64), 60)
	}
	return shortened(escapeText(m.Body), 60)
}

func (m apiMessage) lastError() string { return m.LastError + string(m.LastErrorBase64) }

// errorText returns the last error of m in its queue, or else the cause of its latest dead-lettering, on one line.
func (m apiMessage) errorText() string {
	text := m.lastError()
	if text == "" && len(m.Deaths) > 0 {
		d := m.Deaths[0]
		text = strings.TrimSuffix(d.Reason+" in "+d.Queue+": "+d.Note+string(d.NoteBase64), ": ")
	}
	return cmp.Or(shortened(escapeText(text), 60), "-")
}

// previewBytes returns how many bytes of each body to request.
func (c *call) previewBytes() string {
	if c.json {
		return "65536"
	}
	return "256"
}

// wholeBody returns the body of m, and fetches it if m has only its beginning.
func (api *apiClient) wholeBody(queue string, m apiMessage) (body []byte, err error) {
	if !m.Truncated {
		return append(m.Base64, m.Body...), nil
	}
	err = api.get("/queues/-/messages/"+url.PathEscape(m.Ref)+"/body", ofQueue(queue, nil), &body)
	return body, err
}

func isGone(err error) bool {
	refused, ok := errors.AsType[*apiError](err)
	return ok && (refused.Type == "not_found" || refused.Type == "queue_gone")
}

// printMessage prints m as a line of JSON, with its queue and its whole body. If m has left the queue before its body could be fetched, the
// line keeps body_truncated.
func (c *call) printMessage(api *apiClient, queue string, m withJSON[apiMessage]) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(m.text, &fields); err != nil {
		return err
	}
	line := map[string]any{"queue": queue}
	for name, value := range fields {
		line[name] = value
	}
	if m.v.Truncated {
		switch body, err := api.wholeBody(queue, m.v); {
		case isGone(err):
		case err != nil:
			return err
		default:
			maps.DeleteFunc(line, func(name string, _ any) bool { return strings.HasPrefix(name, "body") })
			line["body_size"] = len(body)
			if s, raw := text(body); raw == nil {
				line["body"] = s
			} else {
				line["body_base64"] = raw
			}
		}
	}
	return c.printJSON(line)
}

// arrivalLabel says what EnqueuedAt is the time of. A message that has died has arrived in its queue by its death or by a replay.
func (m apiMessage) arrivalLabel() string {
	if len(m.Deaths) > 0 {
		return "arrived"
	}
	return "enqueued"
}
