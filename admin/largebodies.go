package admin

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/outbound"
)

// messageResponse builds a response that contains messages. It reads them within the broker's budget for large bodies. A large preview is
// not part of the JSON value: a placeholder stands for it, and it is encoded piece by piece while the client reads.
type messageResponse struct {
	account     outbound.Account
	placeholder string // random, so that no message contains it
	previews    []largePreview
	orphans     orphanMarks
}

// largePreview is the beginning of a body.
type largePreview struct {
	body  *outbound.Body
	bytes int
	text  bool
}

// previewPieceBytes is a multiple of three, so that only the last piece of Base64 is padded.
const previewPieceBytes = 48 << 10

// context returns the context for the calls that read the messages.
func (a *messageResponse) context(r *request) context.Context {
	return outbound.WithAccount(r.ctx, &a.account)
}

// add converts a message for the response. The results must appear in the response in the order of the calls.
func (a *messageResponse) add(m *bourse.Browsed, unreadable error, now time.Time, preview int) *messageJSON {
	j := a.convert(m, unreadable, now, preview)
	a.orphans.add(m, &j.Orphan)
	return j
}

// convert is like messageToJSON, but replaces a large preview by the placeholder.
func (a *messageResponse) convert(m *bourse.Browsed, unreadable error, now time.Time, preview int) *messageJSON {
	shown := previewOfBody(m.Body, preview)
	var body *outbound.Body
	if len(shown) >= outbound.Large {
		body = a.account.Claim(m.Body)
	}
	if body == nil {
		return messageToJSON(m, unreadable, now, preview)
	}
	if a.placeholder == "" {
		a.placeholder = rand.Text()
	}
	p := largePreview{body: body, bytes: len(shown), text: utf8.Valid(shown)}
	a.previews = append(a.previews, p)
	j := messageToJSON(m, unreadable, now, 0)
	j.BodyTruncated = len(m.Body) > preview
	if p.text {
		j.Body = a.placeholder
	} else {
		j.BodyBase64 = a.placeholder
	}
	return j
}

// finish marks the orphans, and returns the result of a route whose JSON value is v.
func (a *messageResponse) finish(s *server, r *request, v any, err error) (any, error) {
	a.account.Release()
	if err == nil {
		a.orphans.set(s, r)
	}
	if len(a.previews) == 0 {
		return v, err
	}
	var encoded []byte
	if err == nil {
		encoded, err = json.Marshal(v)
	}
	if err != nil {
		a.releasePreviews()
		return nil, err
	}
	encoded = append(controlsEscaped(encoded), '\n')
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		defer a.releasePreviews()
		w.Header().Set("Content-Type", "application/json")
		if errors.Is(a.write(w, encoded), outbound.ErrGone) { // Any other error means that the client is gone.
			panic(http.ErrAbortHandler) // Otherwise the client could mistake the partial response for a complete one.
		}
	}), nil
}

func (a *messageResponse) releasePreviews() {
	for _, p := range a.previews {
		p.body.Release()
	}
}

// write sends encoded with the previews in place of their placeholders.
func (a *messageResponse) write(w io.Writer, encoded []byte) error {
	for _, p := range a.previews {
		before, after, _ := bytes.Cut(encoded, []byte(a.placeholder))
		if _, err := w.Write(before); err != nil {
			return err
		}
		if err := p.write(w); err != nil {
			return err
		}
		p.body.Release()
		encoded = after
	}
	_, err := w.Write(encoded)
	return err
}

// write sends the content of a JSON string.
func (p largePreview) write(w io.Writer) error {
	buffer := make([]byte, previewPieceBytes+1)
	for offset := 0; offset < p.bytes; {
		piece := buffer[:min(len(buffer), p.bytes-offset)] // One extra byte shows whether a character continues.
		if _, err := p.body.ReadAt(piece, int64(offset)); err != nil {
			return err
		}
		var encoded []byte
		if p.text {
			piece = previewOfBody(piece, previewPieceBytes)
			quoted, _ := json.Marshal(string(piece)) // Marshal cannot fail for a string.
			encoded = controlsEscaped(quoted[1 : len(quoted)-1])
		} else {
			piece = piece[:min(len(piece), previewPieceBytes)]
			encoded = base64.StdEncoding.AppendEncode(nil, piece)
		}
		if _, err := w.Write(encoded); err != nil {
			return err
		}
		offset += len(piece)
	}
	return nil
}
