package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxSignalInputBytes is the limit of a request. The value itself has a lower limit, which does not count white space.
const maxSignalInputBytes = 4 << 20

var signalCommand = Command{
	Name: "signal",
	Args: "[options] DIR QUEUE ID NAME [VALUE]",
	Does: "sends a signal to a durable job",
	Flags: []Flag{
		{Name: "file", Arg: "FILE", Default: "", Usage: "the value, as JSON; without it and VALUE, the standard input is read"},
		{Name: "string", Default: false, Usage: "VALUE is a string, whatever it looks like; use this in scripts"},
	},
	More: `VALUE is JSON, such as true, 42 or '{"approved": true}'. A bare word such as approved is a string. What may have been
meant as something else is refused, for example True, yes, 007 or the name of a file. Put -- before a negative number.

The queue must have Queue.Status. A signal that the job does not await yet is kept. The first value wins, unless the
job cannot decode it. Sending it again succeeds while the job is in its queue, unless the job has already taken that
value and waits for another. The command returns when the signal is durable.
`,
	target: targetAPI,
	run:    sendSignal,
}

func sendSignal(c *call) error {
	file := option[string](c, "file")
	asString := option[bool](c, "string")
	if err := c.target(3, 4); err != nil {
		return err
	}
	queue, id, name := c.args[0], c.args[1], c.args[2]
	value, err := c.signalValue(file, asString)
	if err != nil {
		return err
	}
	check := func(api *apiClient) (bool, error) {
		_, err := api.queue(queue)
		return true, err
	}
	return c.changing(check, func(api *apiClient) error {
		query := ofJob(queue, id)
		query.Set("signal", name)
		err := api.call(http.MethodPost, "/queues/-/jobs/-/signals/-", query, value, nil)
		if err != nil {
			return err
		}
		sent := map[string]string{"queue": queue, "message_id": id, "signal": name, "value": string(value)}
		return c.report(sent, "signal %q sent to %s: %s", name, quoteName(id), shortened(string(value), maxShownValue))
	})
}

// signalValue returns the value as compact JSON, from the argument, the file or the standard input.
func (c *call) signalValue(file string, asString bool) ([]byte, error) {
	hasArgument := len(c.args) == 4
	switch {
	case hasArgument && c.given("file"):
		return nil, errors.New("pass either a value or -file, not both")
	case hasArgument:
		return valueOfArgument(c.args[3], asString)
	case asString:
		return nil, errors.New("-string needs VALUE as an argument; a file or the standard input must hold JSON")
	case !c.given("file") && isTerminal(c.in):
		return nil, errors.New("give a value, such as true: as an argument, with -file, or on the standard input")
	case !c.given("file"):
		file = "-"
	}
	input, err := c.input(file, maxSignalInputBytes)
	if err != nil {
		return nil, err
	}
	input = bytes.TrimPrefix(input, []byte("\uFEFF"))
	switch {
	case len(bytes.TrimSpace(input)) == 0:
		return nil, errors.New("the input is empty; give a value, such as true")
	case !utf8.Valid(input) || bytes.IndexByte(input, 0) >= 0:
		return nil, errors.New("the input is not text in UTF-8")
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, input); err != nil {
		return nil, notJSON(input)
	}
	return compact.Bytes(), nil
}

// notJSON says where and why input is not JSON. json.Compact finds the same errors, but not their positions.
func notJSON(input []byte) error {
	err := json.Unmarshal(input, new(json.RawMessage))
	line := 1
	if bad, ok := errors.AsType[*json.SyntaxError](err); ok {
		line += bytes.Count(input[:max(bad.Offset-1, 0)], []byte("\n"))
	}
	var advice string
	if !bytes.ContainsAny(input, "{[") {
		advice = "; a string needs double quotes"
	}
	return fmt.Errorf("the input is not JSON at line %d: %w%s", line, err, advice)
}

var (
	// startsLikeJSON matches the beginning of an object, an array, a quoted string or a number.
	startsLikeJSON = regexp.MustCompile(`^([{\["'“‘]|[-+.]?\d)`)
	literalWords   = []string{"true", "false", "null", "nil", "none", "yes", "no", "y", "n", "on", "off"}
)

// valueOfArgument converts what a user has typed. A signal cannot be taken back, and a value of the wrong type makes its job fail in every
// run. So text that is not JSON becomes a string only if it is unlikely to mean anything else.
func valueOfArgument(text string, asString bool) ([]byte, error) {
	if !utf8.ValidString(text) {
		return nil, errors.New("the value is not UTF-8")
	}
	if asString {
		return json.Marshal(text)
	}
	var compact bytes.Buffer
	err := json.Compact(&compact, []byte(text))
	if err == nil {
		return compact.Bytes(), nil
	}
	var doubt string
	switch word := strings.TrimSpace(text); {
	case word == "":
		doubt = "is empty"
	case word == "-" || word[0] == '@' || isRegularFile(text):
		doubt = "looks like the name of a file; -file FILE reads a file, and -file - the standard input"
	case slices.Contains(literalWords, strings.ToLower(word)):
		doubt = "is not JSON, which has true, false and null in lower case"
	case startsLikeJSON.MatchString(word):
		doubt = fmt.Sprintf("is not JSON: %v; check the quotes", err)
	default:
		return json.Marshal(text)
	}
	return nil, fmt.Errorf("the value %.60q %s; to send it as a string, pass -string", text, doubt)
}

func isRegularFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}
