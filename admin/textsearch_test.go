package admin_test

// Goal: a search finds a text as its author wrote it, whichever JSON encoder has stored it.

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestSearchDecodesJSONEscapes(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{RoutingKey: "q"}})
	kind := bourse.Kind[map[string]string]{Name: "bill", Queue: "q"}
	_, err := kind.With(bourse.Message{ID: "go"}).Enqueue(f.ctx, f.b, map[string]string{"to": "AT&T <a@b>"})
	require.NoError(t, err)
	body := func(id, text string) bourse.Message { return bourse.Message{ID: id, Body: []byte(text)} }
	f.send("q", body("python", `{"name": "M\u00DCller \ud83d\ude00"}`), body("php", `{"url":"https:\/\/a.example\/x","say":"\"hi\""}`),
		body("nested", `{"payload":"{\"to\":\"P\\u0026G\"}"}`), body("literal", `{"pattern":"X\\u0026Y"}`),
		body("path", `C:\new\users \ud83d \u12 \`),
		bourse.Message{ID: "header", Headers: map[string]any{"args": `["R\u0026D"]`, "raw": []byte("Zo\\u00eb")}})
	f.send("q", body("upper", "ΟΔΟΣ"), body("lower", "δρομος"))
	f.send("jobs", bourse.Message{ID: "dead"})
	f.kill("jobs", 1, `status 400: {"error":"Jos\u00e9 is unknown"}`)
	for text, want := range map[string]string{
		"AT&T": "go", `"to":"at&t <a@b>"`: "go", `AT\u0026T`: "go", "müller 😀": "python", "https://a.example/x": "php", `""hi""`: "php",
		"P&G": "nested", `X\u0026Y`: "literal", "X&Y": "", `c:\new\users`: "path", "R&D": "header", "Zoë": "header", "josé is": "dead",
		"😁": "", "οδος": "upper", "ΔΡΟΜΟΣ": "lower",
	} {
		assert.Equal(t, want, f.ids("q", "text="+url.QueryEscape(text)), text)
	}
}
