package pcre

// Goal: a pattern selects the names that it selects in PCRE, or else is refused. Method: a table, whose answers are those of RabbitMQ's
// Erlang, for both ways to compile a lookahead.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMatches(t *testing.T) {
	names := strings.Fields("mail.in mail.dlq Mail.x amq.gen a.a ab12 é")
	for pattern, want := range map[string]string{
		`^mail\.(?!dlq).*`:            "mail.in",
		`^(?!amq\.|mail).*`:           "Mail.x a.a ab12 é",
		`^((?!l).)*$`:                 "amq.gen a.a ab12 é",
		`(?i)^mail\.(?!DLQ)`:          "mail.in Mail.x",
		`^(?!a)(?i)x|^MAIL.I`:         "mail.in",
		`(?<!dlq|in)$(?<=\w)`:         "Mail.x amq.gen a.a ab12",
		`^(?<first>a)(\.)\1$`:         "a.a",
		`^(?P<first>a)\.(?P=first)\Z`: "a.a",
		`^[a-z]++[[:digit:]]{2}$`:     "ab12",
		`^(?>a*)a`:                    "",
		`(?=..$)^\Qé\E`:               "é",
		`(?=[]a-]\.)^.`:               "a.a",
	} {
		for _, verbatim := range []bool{false, true} {
			matches, err := Options{MaxSize: 10_000, Verbatim: verbatim}.Compile(pattern, new(int))
			require.NoError(t, err, pattern)
			var got []string
			for _, name := range names {
				ok, err := matches(name)
				require.NoError(t, err)
				if ok {
					got = append(got, name)
				}
			}
			assert.Equal(t, want, strings.Join(got, " "), pattern)
		}
	}
}

func TestRefusedPatterns(t *testing.T) {
	for pattern, want := range map[string]string{
		`a(?!\h)`: `\h is not supported`, `a\Kb`: `\K is not supported`, `(a)\g1`: `\g is not supported`, `(?=[a-z-[b]])`: "hyphen",
		`a(?!b`: "missing closing )", `(a(?1))`: "unrecognized", strings.Repeat("a(?!b)", 10): "too large",
	} {
		_, err := Options{MaxSize: 200}.Compile(pattern, new(int))
		assert.ErrorContains(t, err, want, pattern)
	}
}
