package backend

// Goal: scanning the tokens of a body finds what decoding it finds, in little memory. Method: a comparison with package json.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func decodedHasArg(body []byte, field, value string) bool {
	var args any
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber()
	return decoder.Decode(&args) == nil && decodedHasValue(args, field, value)
}

func decodedHasValue(v any, path, value string) bool {
	switch v := v.(type) {
	case []any:
		return slices.ContainsFunc(v, func(element any) bool { return decodedHasValue(element, path, value) })
	case map[string]any:
		for name, inner := range v {
			head := path[:min(len(name), len(path))]
			rest, dotted := strings.CutPrefix(path[len(head):], ".")
			if strings.EqualFold(head, name) && (dotted || rest == "") && decodedHasValue(inner, rest, value) {
				return true
			}
		}
		return false
	case string:
		return path == "" && v == value
	case json.Number:
		return path == "" && bytes.Equal(plainNumber([]byte(v)), plainNumber([]byte(value)))
	case bool:
		return path == "" && fmt.Sprint(v) == value
	}
	return path == "" && value == "null"
}

func decodedHasText(body []byte, text string) bool {
	has := func(s string) bool { return strings.Contains(strings.Map(foldRune, s), strings.Map(foldRune, text)) }
	if !json.Valid(body) {
		return has(string(body))
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber()
	for {
		token, err := decoder.Token()
		if err != nil {
			return false
		}
		_, isBracket := token.(json.Delim)
		isName := bytes.HasPrefix(bytes.TrimSpace(body[decoder.InputOffset():]), []byte(":"))
		if token == nil {
			token = "null"
		}
		if !isBracket && !isName && has(fmt.Sprint(token)) {
			return true
		}
	}
}

// compareWithDecoding returns whether the body has the argument, and the text.
func compareWithDecoding(t *testing.T, body, field, value string) (hasField, hasText bool) {
	if valid := firstValue([]byte(body)); valid != nil {
		hasField = hasArg(valid, field, value)
	}
	require.Equal(t, decodedHasArg([]byte(body), field, value), hasField, "%q=%q in %q", field, value, body)
	if value != "" && len(value) <= maxFilterBytes {
		finder := newTextFinder(value)
		hasText = finder.inBody([]byte(body))
		require.Equal(t, decodedHasText([]byte(body), value), hasText, "%q in %q", value, body)
	}
	return hasField, hasText
}

func FuzzBodySearch(f *testing.F) {
	f.Add(`{"a":[{"B":1.50}],"a.b":"\ud83d\ude00"} x`, "a.b", "1.5")
	f.Add(`{"a":1,"\u0061":2}`, "a", "1")
	f.Add("\ufeff"+`{"a":"x"}`, "a", "x")
	f.Add(`{"a":"x\`, "a", "x")
	f.Fuzz(func(t *testing.T, body, field, value string) {
		if field != "" {
			compareWithDecoding(t, body, field, value)
		}
	})
}

func TestBodySearchAgreesWithDecoding(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	var value func(depth int) string
	value = func(depth int) string {
		var elements []string
		switch kind := random.IntN(5); {
		case depth == 0 || kind == 0:
			return pick(`1`, `1.0`, `1e0`, `true`, `null`, `""`, `"1"`, `"x"`, `"\u0058"`, `"\\"`, `"\":"`, `"Σ"`, "\"\xff\"", `"\ud83d"`,
				`"\ud83d\ude00"`, `"\ud83d\u0078"`, `"]"`)
		case kind == 1:
			for range random.IntN(3) {
				elements = append(elements, value(depth-1))
			}
			return "[" + strings.Join(elements, ", ") + "]"
		}
		for range random.IntN(4) {
			elements = append(elements, pick(`"a"`, `"A"`, `"\u0061"`, `"a.k"`, `"k"`, `"\u212a"`, `""`, `"x"`)+pick(":", " :\n")+value(depth-1))
		}
		return "{" + strings.Join(elements, ",") + "}"
	}
	fields, texts := 0, 0
	for range 30_000 {
		body := value(1+random.IntN(3)) + pick("", "", "", " ", "x", "}")
		if random.IntN(10) == 0 {
			body = body[:random.IntN(len(body))]
		}
		hasField, hasText := compareWithDecoding(t, body, pick("a", "a", "K", "a.k", "a.", "a.a", "."),
			pick("1", "1", "1.00", "true", "null", "", "x", "X", `\`, `":`, "ς", "\ufffd", "😀", "\ufffdx", "]"))
		if hasField {
			fields++
		}
		if hasText {
			texts++
		}
	}
	require.Greater(t, min(fields, texts), 100)
}

func TestTextAcrossWindows(t *testing.T) {
	for pad := windowBytes - 8; pad <= windowBytes; pad++ {
		_, found := compareWithDecoding(t, `"`+strings.Repeat("x", pad)+`Zo\u00cb@Example"`, "a", "zoë@example")
		require.True(t, found)
	}
}

func TestLargeBodiesAreSearchedInPlace(t *testing.T) {
	testenv.NotQuick(t)
	const size = 15 << 20
	for name, c := range map[string]struct {
		body  string
		found bool
	}{
		"values":   {`{"a":[` + strings.Repeat(`{"a":1},`, size/8) + `"Ann"]}`, true},
		"string":   {`{"a":["` + strings.Repeat(`\u00c4x`, size/7) + `","Ann"]}`, true},
		"name":     {`{"` + strings.Repeat("x", size) + `":1,"a":"Ann"}`, true},
		"number":   {`{"a":[1.` + strings.Repeat("0", size) + `,"Ann"]}`, true},
		"deep":     {`{"a":` + strings.Repeat("[", 9_999) + `"Ann"` + strings.Repeat("]", 9_999) + `}`, true},
		"too deep": {`{"a":` + strings.Repeat("[", size/2) + `"Ann"` + strings.Repeat("]", size/2) + `}`, false},
	} {
		j := Job{Message: model.Message{Body: []byte(c.body)}}
		f := JobFilter{Args: []string{"a=Ann"}, Text: "ann"}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.Equal(t, c.found, f.MatchesMessage(&j.Message), name)
		require.True(t, f.MatchesText(&j), name)
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20), name)
	}
}
