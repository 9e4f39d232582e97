package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/errtext"
)

// writeJSON sends v. The text has no markup and no control character, so it is safe in a browser and in a terminal.
func writeJSON(w http.ResponseWriter, status int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		writeError(w, err)
		return
	}
	b = append(controlsEscaped(b), '\n')
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	w.WriteHeader(status)
	_, _ = w.Write(b) // An error means that the client is gone.
}

// controlsEscaped escapes the control characters that encoding/json leaves unescaped: U+007F to U+009F.
func controlsEscaped(b []byte) []byte {
	if bytes.IndexByte(b, 0x7f) < 0 && bytes.IndexByte(b, 0xc2) < 0 {
		return b
	}
	out := make([]byte, 0, len(b)+64)
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == 0x7f:
			out = append(out, `\u007f`...)
		case c == 0xc2 && b[i+1] < 0xa0:
			i++
			out = fmt.Appendf(out, `\u%04x`, b[i])
		default:
			out = append(out, c)
		}
	}
	return out
}

// writeError sends err with its HTTP status. For an action that ended early, it also sends what the action has done.
func writeError(w http.ResponseWriter, err error) {
	e := *apierror.From(err)
	e.Message = errtext.Short(e.Message)
	var result *resultJSON
	if partial, ok := errors.AsType[*actionError](err); ok {
		result = partial.result
	}
	writeJSON(w, e.Status(), struct {
		Error  *apierror.Error `json:"error"`
		Result *resultJSON     `json:"result,omitempty"`
	}{&e, result})
}
