package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

var definitionsCommand = Command{
	Name: "definitions",
	Args: "[options] import FILE DIR | export DIR [FILE]",
	Does: "imports or exports a RabbitMQ definitions file",
	Flags: []Flag{
		{Name: "vhost", Arg: "NAME", Default: "",
			Usage: "import: the virtual host to read, if the file has several; export: the one to write, default /"},
		{Name: "amqp", Default: false,
			Usage: "import: keep what AMQP clients declare, such as internal, auto-delete and non-durable exchanges; a non-durable " +
				"exchange is gone when the broker closes, so an import into a DIR that is not in use leaves none"},
		{Name: "dry-run", Default: false, Usage: "import: only report; without DIR and -at, only validate the file"},
		{Name: "create", Default: false, Usage: "import: create DIR if it does not exist or is empty"},
		{Name: "strict", Default: false,
			Usage: "fail, and change nothing, if an exchange, a queue or a binding would be left out, or an unknown list of entries"},
	},
	More: `  import FILE DIR    declares the exchanges, queues and bindings of the file atomically;
                     FILE - is the standard input; it may have comments and trailing commas
  export DIR [FILE]  writes a file that RabbitMQ imports; default: to the standard output; an existing FILE is not replaced

Both print a note for everything that they leave out or change; export does so on the standard error.
`,
	target: targetAPI,
	run:    definitions,
}

func definitions(c *call) error {
	vhost := option[string](c, "vhost")
	strict := option[bool](c, "strict")
	dry := option[bool](c, "dry-run")
	create := option[bool](c, "create")
	forAMQP := option[bool](c, "amqp")
	query := url.Values{}
	if vhost != "" {
		query.Set("vhost", vhost)
	}
	if forAMQP {
		query.Set("amqp", "true")
	}
	switch way := append(c.args, "")[0]; {
	case way == "import" && len(c.args) > 1:
		return c.importDefinitions(query, strict, dry, create)
	case way == "export" && !dry && !create && !forAMQP:
		return c.exportDefinitions(query, strict)
	}
	return errors.New("want import FILE, or export without -amqp, -dry-run and -create; see bourse help definitions")
}

// checkStrict returns an error if -strict is set and an exchange, queue, binding or list of entries was left out.
func checkStrict(strict bool, omissions []admin.Omission) error {
	for _, o := range omissions {
		if strict && o.Setting == "" && (o.Kind == "exchange" || o.Kind == "queue" || o.Kind == "binding" || o.Kind == "entries") {
			return fmt.Errorf("-strict: %v", o)
		}
	}
	return nil
}

// importReport is the response of POST /definitions.
type importReport struct {
	VHost     string           `json:"vhost"`
	Exchanges int              `json:"exchanges"`
	Queues    int              `json:"queues"`
	Bindings  int              `json:"bindings"`
	Omissions []admin.Omission `json:"omissions"`
	DryRun    bool             `json:"dry_run"`
}

func (c *call) importDefinitions(query url.Values, strict, dry, create bool) error {
	alone := len(c.args) == 2 && !c.given("at")
	if !alone {
		if err := c.takeDir(2); err != nil {
			return err
		}
	}
	if err := c.operands(2, 2); err != nil {
		return err
	}
	if create && c.dir == "" {
		return errors.New("-create needs a directory")
	}
	file, err := c.input(c.args[1], admin.MaxDefinitionsBytes)
	if err != nil {
		return err
	}
	var report importReport
	rehearse := func(api *apiClient) (bool, error) {
		query.Set("dry_run", "true")
		defer query.Del("dry_run")
		if err := api.call(http.MethodPost, "/definitions", query, file, &report); err != nil {
			return false, err
		}
		if !report.DryRun {
			return false, api.foreign(api.where + " answers with JSON")
		}
		return !dry, checkStrict(strict, report.Omissions)
	}
	declare := func(api *apiClient) error { return api.call(http.MethodPost, "/definitions", query, file, &report) }
	if _, missing := os.Stat(filepath.Join(c.dir, "FORMAT")); !alone && (c.dir == "" || missing == nil) {
		err = c.changing(rehearse, declare)
	} else if !alone && !create {
		err = fmt.Errorf("%s is not the directory of a broker: %w; -create makes one", c.dir, missing)
	} else {
		err = c.onNew("", func(api *apiClient) error { _, err := rehearse(api); return err })
		if err == nil && !alone && !dry {
			err = c.onNew(c.dir, declare)
		}
	}
	if err == nil {
		err = c.printImport(report)
	}
	if err == nil && alone && !dry {
		return errors.New("nothing is imported yet: name a directory after the file, or a running program with -at")
	}
	return err
}

// onNew runs f on a new broker in dir, or in memory if dir is empty.
func (c *call) onNew(dir string, f func(*apiClient) error) error {
	b, err := bourse.NewBroker(c.ctx, bourse.Options{Dir: dir, InMemory: dir == "", Logger: silent})
	if err != nil {
		return err
	}
	err = f(&apiClient{ctx: c.ctx, base: "http://localhost", where: dir, transport: inProcess{ownHandler(b)}})
	return firstError(err, b.Close())
}

func (c *call) printImport(r importReport) (err error) {
	if c.json {
		return c.printJSON(r)
	}
	for _, o := range r.Omissions {
		err = firstError(err, c.printLine("%v", o))
	}
	done := "imported"
	if r.DryRun {
		done = "would be imported"
	}
	return firstError(err, c.printLine("vhost %s: %s, %s and %s %s, with %s", quoteName(r.VHost), counted(r.Exchanges, "exchange"),
		counted(r.Queues, "queue"), counted(r.Bindings, "binding"), done, counted(len(r.Omissions), "note")))
}

func (c *call) exportDefinitions(query url.Values, strict bool) error {
	if err := c.takeDir(1); err != nil {
		return err
	}
	if err := c.operands(1, 2); err != nil {
		return err
	}
	var answer struct {
		Definitions json.RawMessage  `json:"definitions,omitempty"`
		Omissions   []admin.Omission `json:"omissions"`
	}
	err := c.reading(func(api *apiClient) error { return api.getKnown("/definitions", query, "definitions", &answer) })
	var indented, file bytes.Buffer
	err = firstError(err, checkStrict(strict, answer.Omissions), json.Indent(&indented, answer.Definitions, "", "  "))
	if err != nil {
		return err
	}
	for line := range bytes.Lines(indented.Bytes()) {
		file.Write(append(escapeJSON(bytes.TrimSuffix(line, []byte("\n"))), '\n'))
	}
	if len(c.args) == 2 && c.args[1] != "-" {
		err = writeNew(c.args[1], file.Bytes())
		answer.Definitions = nil
	} else if !c.json {
		_, err = c.out.Write(file.Bytes())
	}
	switch {
	case err != nil:
		return err
	case c.json:
		return c.printJSON(answer)
	}
	for _, o := range answer.Omissions {
		c.note("%v", o)
	}
	return nil
}

// writeNew writes a file that must not exist yet. After an error it removes the partial file.
func writeNew(name string, text []byte) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o666)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	err = firstError(err, f.Sync(), f.Close())
	if err != nil {
		_ = os.Remove(name) // err is the more useful error
	}
	return err
}
