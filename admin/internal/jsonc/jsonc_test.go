package jsonc_test

// Goal: standard JSON reads as in encoding/json, comments and trailing commas change nothing, and each limit holds exactly.
// Method: tables, and a fuzz test with encoding/json as the reference.

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/admin/internal/jsonc"
)

var generous = jsonc.Limits{Depth: 10_000, ListEntries: 1 << 30, ObjectKeys: 1 << 30, ScalarBytes: 1 << 30, Values: 1 << 30}

// tree decodes v as encoding/json does with UseNumber.
func tree(v jsonc.Value) any {
	switch v.Kind() {
	case jsonc.Bool:
		return string(v) == "true"
	case jsonc.Number:
		return json.Number(v)
	case jsonc.String:
		return v.Text()
	case jsonc.List:
		all := []any{}
		for entry := range v.Entries() {
			all = append(all, tree(entry))
		}
		return all
	case jsonc.Object:
		all := map[string]any{}
		for name, value := range v.Members() {
			all[name] = tree(value)
		}
		return all
	}
	return nil
}

func reference(t *testing.T, text []byte) (v any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	require.NoError(t, d.Decode(&v))
	return v
}

func TestCommentsAndTrailingCommas(t *testing.T) {
	for text, want := range map[string]string{
		"// é\n[1, // two\r 2,] // end":                 `[1,2]`,
		`/**/{/* a /* b */ " */"a"/**/:/**/1/**/,/**/}`: `{"a":1}`,
		`{"url":"amqp://h/*x*/,]",}`:                    `{"url":"amqp://h/*x*/,]"}`,
		`{ /* routes /api/* to mail */ "a":1}`:          `{"a":1}`,
		"[/* /a/* */ 1, // */\n 2]":                     `[1,2]`,
		`[[1,],{"a":[/*,*/],},]`:                        `[[1],{"a":[]}]`,
	} {
		root, warnings, err := jsonc.Parse([]byte(text), generous)
		require.NoError(t, err, text)
		require.Empty(t, warnings)
		require.Equal(t, reference(t, []byte(want)), tree(root), text)
	}
}

func TestSyntaxErrors(t *testing.T) {
	for text, want := range map[string]string{
		`[,]`:             `column 2: found ',', want a value`,
		`[1,,]`:           `column 4: found ','`,
		`{,}`:             `column 2: found ',', want a key`,
		`[1/**/2]`:        `column 7: found '2', want a comma or ]`,
		"[\n/* é */ 'a']": `line 2, column 9: found '\'', want a value; strings need double quotes`,
		`[] /* /* *`:      `column 4: the comment is not closed`,
		`[] / x`:          `column 4: found '/', want the end`,
		`["^a\.b"]`:       `column 6: found '.', want an escape`,
		"[\"a\nb\"]":      `column 4: found '\n', want the closing quote`,
		`{"a" 1}`:         `want a colon`,
		`[1.]`:            `want a digit`,
		"[\u00a01]":       `found '\u00a0'`,
		`{"a":[1,`:        `column 9: the text ends`,
	} {
		_, _, err := jsonc.Parse([]byte(text), generous)
		require.ErrorContains(t, err, want, text)
	}
}

func TestLimits(t *testing.T) {
	limits := jsonc.Limits{Depth: 3, ListEntries: 4, ObjectKeys: 2, ScalarBytes: 5, Values: 8}
	for _, c := range []struct{ within, beyond, want string }{
		{`[{"a":[]}]`, `[{"a":[{}]}]`, `column 8: "[0].a[0]" is nested more than 3 levels deep`},
		{`{"a":[1,2,3,4,]}`, `{"a":[1,2,3,4,5]}`, `column 6: "a" has more than 4 entries`},
		{`{"a":{"b":{"c":1,"d":2}}}`, `{"a":{"b":{"c":1,"d":2,"e":3}}}`, `"a.b" has more than 2 keys`},
		{`["abc"]`, `["abcd"]`, `"[0]" has a string of more than 5 bytes`},
		{`{"abc":1}`, `{"abcd":1}`, `has a string of more than 5 bytes`},
		{`12345`, `123456`, `is a number of more than 5 bytes`},
		{`[[1,2,3],[4,5]]`, `[[1,2,3],[4,5,6]]`, `"[1][2]" is beyond the limit of 8 values`},
	} {
		_, _, err := jsonc.Parse([]byte(c.within), limits)
		require.NoError(t, err, c.within)
		_, _, err = jsonc.Parse([]byte(c.beyond), limits)
		require.ErrorContains(t, err, c.want)
	}
}

func TestWarnings(t *testing.T) {
	root, warnings, err := jsonc.Parse([]byte(`{"a":{"a":1,"b":"\ud83d\udc07 \ud83d"},"b":1,"\u0061":2}`), generous)
	require.NoError(t, err)
	require.Equal(t, []string{
		`line 1, column 31: \ud83d is half of a surrogate pair, and is read as U+FFFD`,
		`line 1, column 2: the key "a" is repeated later in its object, so this value is ignored`,
	}, warnings)
	require.Equal(t, "2", string(root.Get("a")))

	_, warnings, err = jsonc.Parse([]byte(`{`+strings.Repeat(`"a":1,`, 151)+`}`), generous)
	require.NoError(t, err)
	require.Len(t, warnings, 101)
	require.Contains(t, warnings[100], "50 more")
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(` {"a" : [-0.5e+3, 1E-2, true, false, null, {}, [ ]], "\"]\\":"\/\b\f\n\r\t\u00e9\ud83d\udc07\udc07\ud83d\u0041é"} `))
	f.Add([]byte("[1, /* a */ {\"b\":2,}, // c\n]"))
	f.Add([]byte(`[01]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if !utf8.Valid(text) {
			return
		}
		parsed := bytes.Clone(text)
		root, _, err := jsonc.Parse(parsed, generous)
		if json.Valid(text) {
			require.NoError(t, err)
			require.Equal(t, text, parsed)
		}
		if err == nil {
			require.True(t, json.Valid(parsed), "%s", parsed)
			require.Equal(t, reference(t, parsed), tree(root))
		}
	})
}
