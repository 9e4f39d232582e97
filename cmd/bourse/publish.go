package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/boursemq/bourse"
)

const publishHelp = `  -file FILE          the body; without it and BODY, the standard input is read, byte for byte, and must not be empty
  -exchange NAME      publish to an exchange; QUEUE is then the routing key, and it is an error if no queue gets the message
  -id ID              default: the broker makes one
  -header NAME=VALUE  a header that is a string; NAME:=VALUE for a number or a boolean; may be repeated
  -priority N, -group GROUP
  -delay TIME, -ttl TIME  such as 90s or 7d; 0: none

A body has at most 24 MiB, and the broker allows 16 MiB by default.
It returns when the message is durable, and prints its id.
`

// maxPublishBytes is the largest body that fits into a request to the API: 32 MiB in Base64.
const maxPublishBytes = 24 << 20

func publishOne(c *call) error {
	file, exchange := c.flags.String("file", "", ""), c.flags.String("exchange", "", "")
	id, group, priority := c.flags.String("id", "", ""), c.flags.String("group", "", ""), c.flags.Int("priority", 0, "")
	delay, ttl := c.flags.Duration("delay", 0, ""), c.flags.Duration("ttl", 0, "")
	var lines []string
	c.flags.Func("header", "", func(s string) error { lines = append(lines, s); return nil })
	if err := c.target(1, 2); err != nil {
		return err
	}
	if c.given("id") && *id == "" { // as from a shell variable that is not set; a generated id would defeat Dedup
		return errors.New("-id is empty; leave it out to let the broker make an id")
	}
	headers, err := headersOf(lines)
	if err = first(err, within("priority", *priority, 0, 255), within("delay", *delay, 0, bourse.MaxDelay),
		within("ttl", *ttl, 0, bourse.MaxDelay)); err != nil {
		return err
	}
	if slices.ContainsFunc(append(lines, *id, *group, *exchange, c.args[0]), func(s string) bool { return !utf8.ValidString(s) }) {
		return errors.New("an id, a name or a header is not UTF-8") // JSON would change it
	}
	body, err := c.body(*file)
	if err != nil {
		return err
	}
	m := map[string]any{"body_base64": body, "headers": headers, "priority": *priority, "message_id": *id, "group_id": *group}
	if *delay > 0 {
		m["delay_ms"] = json.Number(milliseconds(*delay))
	}
	if *ttl > 0 {
		m["expiration_ms"] = json.Number(milliseconds(*ttl))
	}
	path, query := "/queues/-/messages", ofQueue(c.args[0], nil)
	if *exchange != "" {
		path, query = "/publish", nil
		m["exchange"], m["routing_key"], m["mandatory"] = *exchange, c.args[0], true
	}
	request, err := json.Marshal(m)
	if err != nil {
		return err
	}
	check := func(api *client) (_ bool, err error) {
		if *exchange != "" {
			err = api.getKnown("/exchanges/-", url.Values{"name": {*exchange}}, "type", &struct{}{})
		} else {
			_, err = api.queue(c.args[0])
		}
		if err == nil && len(body) == 0 && len(c.args) == 1 && !c.given("file") { // as under cron, or after a command that failed
			err = errors.New(`there is no body, and the standard input is empty; to publish an empty message pass "" as BODY`)
		}
		return true, err
	}
	return c.changing(check, func(api *client) error {
		var answer kept[struct {
			ID string `json:"message_id"`
		}]
		if err := api.call(http.MethodPost, path, query, request, &answer); err != nil {
			return err
		}
		return c.report(answer, "%s", answer.v.ID)
	})
}

// headersOf reads the values of -header. Its errors do not repeat one, which may be a login that was meant for -H.
func headersOf(lines []string) (map[string]any, error) {
	headers := map[string]any{}
	for _, line := range lines {
		name, value, ok := strings.Cut(line, "=")
		if !ok || strings.Contains(name, ": ") {
			return nil, errors.New("-header wants NAME=VALUE; a login is passed with -H")
		}
		name, typed := strings.CutSuffix(name, ":")
		switch {
		case headers[name] != nil:
			return nil, fmt.Errorf("-header %s is given twice", plain(name))
		case !typed:
			headers[name] = value
		case value == "true" || value == "false" || json.Valid([]byte(value)) && strings.IndexAny(value, "-0123456789") == 0:
			headers[name] = json.RawMessage(value)
		default:
			return nil, fmt.Errorf("-header %s:= wants a number, true or false", plain(name))
		}
	}
	return headers, nil
}

func (c *call) body(file string) ([]byte, error) {
	switch {
	case len(c.args) == 2 && c.given("file"):
		return nil, errors.New("there is a body and -file: give one")
	case len(c.args) == 2:
		if c.args[1] == "-" {
			c.note(`the body is the character "-"; -file - reads the standard input`)
		}
		return []byte(c.args[1]), nil
	case c.given("file"):
		return c.input(file, maxPublishBytes)
	case isTerminal(c.in):
		return nil, errors.New("give a body: as an argument, with -file, or on the standard input")
	}
	return c.input("-", maxPublishBytes)
}

// input reads a file, or the standard input if its name is -.
func (c *call) input(name string, most int64) ([]byte, error) {
	type result struct {
		text []byte
		err  error
	}
	done, tooLong := make(chan result, 1), fmt.Errorf("the input has more than %d bytes", most)
	// A read cannot be interrupted. After an interrupt nothing waits for it, and it ends with the process.
	go func() {
		in := c.in
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				done <- result{err: err}
				return
			}
			defer func() { _ = f.Close() }() // it is only read
			if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > most {
				done <- result{err: tooLong}
				return
			}
			in = f
		}
		text, err := io.ReadAll(io.LimitReader(in, most+1))
		done <- result{text, err}
	}()
	select {
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	case r := <-done:
		if int64(len(r.text)) > most {
			return nil, tooLong
		}
		return r.text, r.err
	}
}
