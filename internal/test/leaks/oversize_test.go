package leaks_test

// Goal: input past a limit gets a short error, and a short record in the log. Method: each interface gets valid requests, in which one
// text at a time is replaced by a huge one. Package s3bucket does the same with its URLs.

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/remote"
)

// oversize is one huge text, as a test tries it.
type oversize struct {
	*world
	huge     string
	limit    int // of an error or a line of the log
	refusals int
}

func TestOversizeInputGetsAShortError(t *testing.T) {
	for name, cross := range map[string]func(*oversize){
		"Go":     func(o *oversize) { o.crossGo(o.host) },
		"remote": func(o *oversize) { o.crossGo(o.dial(new(recorder))) },
		"HTTP":   (*oversize).crossHTTP, "AMQP": (*oversize).crossAMQP, "management": (*oversize).crossManagement,
		"definitions": (*oversize).crossDefinitions, "CLI": (*oversize).crossCLI,
	} {
		// Where several words are not quoted, nothing shows the end of the input. Then only the limit on the whole text holds.
		for unit, limit := range map[string]int{"0": 1200, "two words ": 4500} {
			t.Run(name, func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 6)
				runWorld(t, owner, func(w *world) {
					o := &oversize{world: w, huge: strings.Repeat(unit, 70_000/len(unit)), limit: limit}
					cross(o)
					require.Greater(w, o.refusals, 3)
				})
			})
		}
	}
}

// bound judges what one request has caused: its errors, and the log.
func (o *oversize) bound(request string, errs ...string) {
	o.Helper()
	if len(errs) > 0 {
		o.refusals++
	}
	for _, text := range slices.AppendSeq(errs, strings.Lines(string(o.logged.take()))) {
		if len(text) > o.limit {
			o.Errorf("%.200s: %d bytes: %.200s ... %s", request, len(text), text, text[len(text)-100:])
		}
	}
}

func textsOf(err error) (texts []string) {
	if err != nil {
		texts = append(texts, err.Error())
	}
	if invalid, ok := errors.AsType[*bourse.InvalidError](err); ok {
		texts = append(texts, invalid.Field+invalid.Reason)
	}
	return texts
}

// variants returns copies of v, each with one text replaced or added.
func (o *oversize) variants(v reflect.Value) (all []reflect.Value) {
	t := v.Type()
	switch t.Kind() {
	case reflect.String:
		all = append(all, reflect.ValueOf(o.huge).Convert(t))
	case reflect.Struct:
		for i := range t.NumField() {
			if !t.Field(i).IsExported() {
				continue
			}
			for _, field := range o.variants(v.Field(i)) {
				changed := reflect.New(t).Elem()
				changed.Set(v)
				changed.Field(i).Set(field)
				all = append(all, changed)
			}
		}
	case reflect.Slice:
		for _, element := range o.variants(sampleOf(t.Elem())) {
			all = append(all, reflect.Append(reflect.Zero(t), element), reflect.Append(reflect.Zero(t), element, element))
		}
	case reflect.Map:
		for _, m := range []any{
			map[string]any{o.huge: 1}, map[string]any{o.huge: nil}, map[string]any{"h": o.huge}, map[string]int{o.huge: 1},
		} {
			if reflect.TypeOf(m) == t {
				all = append(all, reflect.ValueOf(m))
			}
		}
	case reflect.Interface:
		for _, sample := range samples {
			if t == reflect.TypeFor[bourse.Declaration]() && reflect.TypeOf(sample).Implements(t) {
				all = append(all, o.variants(reflect.ValueOf(sample))...)
			}
		}
	default:
	}
	return all
}

var sampleStep = flow.NewStep("step", bourse.Kind[string]{Name: "mail", Queue: "open"}, "")

// samples are valid arguments.
var samples = []any{
	"open", 1, bourse.Message{RoutingKey: "open"}, bourse.Locator{Queue: "open", Seq: 1}, sampleStep,
	flow.Flow{Steps: []flow.Step{sampleStep}}, bourse.Kind[string]{Name: "mail", Queue: "open"}, outbox.Options{Dialect: outbox.SQLite},
	bourse.Queue{Name: "open"}, bourse.Exchange{Name: "new", Kind: bourse.Fanout}, bourse.Binding{Exchange: "open.in", Queue: "open"},
	bourse.Schedule{Name: "new", Cron: "* * * * *", Message: bourse.Message{RoutingKey: "open"}},
	bourse.Handler(func(context.Context, *bourse.Delivery) error { return nil }),
}

func sampleOf(t reflect.Type) reflect.Value {
	for _, sample := range samples {
		if reflect.TypeOf(sample) == t {
			return reflect.ValueOf(sample)
		}
	}
	return reflect.Zero(t)
}

// noDatabase is a transaction that accepts every statement.
type noDatabase struct{ sql.Result }

func (d noDatabase) ExecContext(context.Context, string, ...any) (sql.Result, error) { return d, nil }
func (noDatabase) RowsAffected() (int64, error)                                      { return 1, nil }

// crossGo tries each text in the arguments of each method of a broker, and of the functions that take one.
func (o *oversize) crossGo(b *bourse.Broker) {
	box, err := outbox.New(new(sql.DB), b, outbox.Options{Dialect: outbox.Postgres})
	require.NoError(o, err)
	// withJob tries a text in the handler of a job.
	withJob := func(h func(ctx context.Context, d *bourse.Delivery, text string) error) func(context.Context, string) error {
		return func(ctx context.Context, text string) (err error) {
			o.publish(bourse.Message{RoutingKey: "open", ID: "job", Body: []byte("{}")})
			_ = b.WorkOne(ctx, "open", func(ctx context.Context, d *bourse.Delivery) error { // it returns the handler's own error
				err = h(ctx, d, text)
				return errors.New(text)
			}, bourse.WorkOptions{})
			return err
		}
	}
	functions := map[string]any{
		"flow.Start": flow.Start, "flow.NewBatch": flow.NewBatch, "flow.Cancel": flow.Cancel, "flow.Retry": flow.Retry, "flow.Skip": flow.Skip,
		"flow.Get": flow.Get, "flow.Wait": flow.Wait, "flow.List": flow.List, "flow.Steps": flow.Steps, "durable.Signal": durable.Signal,
		"ParseLocator": bourse.ParseLocator, "ParseDuration": admin.ParseDuration, "NewToken": remote.NewToken,
		"WithProperties": amqp.WithProperties, "Tx.Enqueue": box.Tx(noDatabase{}).Enqueue, "Tx.Publish": box.Tx(noDatabase{}).Publish,
		"outbox.New":   func(opts outbox.Options) error { return errOf(outbox.New(new(sql.DB), b, opts)) },
		"Kind.Enqueue": func(ctx context.Context, k bourse.Kind[string]) error { return errOf(k.Enqueue(ctx, b, "")) },
		"a field of Cron": func(ctx context.Context, text string) error {
			return b.Declare(ctx, bourse.Schedule{Name: "new", Cron: "x" + text + " * * * *", Message: bourse.Message{RoutingKey: "open"}})
		},
		"Reject": withJob(func(_ context.Context, d *bourse.Delivery, text string) error { return d.Reject(text) }),
		"durable.Sleep": withJob(func(ctx context.Context, d *bourse.Delivery, text string) error {
			return durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error {
				return durable.Sleep(ctx, r, text, time.Hour)
			})(ctx, struct{}{}, d)
		}),
	}
	for method, f := range reflect.ValueOf(b).Methods() {
		functions[method.Name] = f.Interface()
	}
	for _, name := range slices.Sorted(maps.Keys(functions)) {
		_ = o.host.Delete(o.ctx, bourse.Queue{Name: "open"}) // Some calls succeed, and change or delete the queue.
		require.NoError(o, o.host.Declare(o.ctx, bourse.Queue{Name: "open"}))
		f := reflect.ValueOf(functions[name])
		var valid []reflect.Value
		for t := range f.Type().Ins() {
			valid = append(valid, sampleOf(t))
		}
		for i := range valid {
			for _, variant := range o.variants(valid[i]) {
				args := slices.Clone(valid)
				args[i] = variant
				o.bound(fmt.Sprint(name, ", argument ", i), textsOf(o.call(b, f, args))...)
			}
		}
	}
}

// call fills in the context and the broker, and returns the error, in whichever form f has it.
func (o *oversize) call(b *bourse.Broker, f reflect.Value, args []reflect.Value) (err error) {
	ctx, cancel := context.WithTimeout(o.ctx, time.Second)
	defer cancel()
	for i, arg := range args {
		switch arg.Type() {
		case reflect.TypeFor[context.Context]():
			args[i] = reflect.ValueOf(ctx)
		case reflect.TypeOf(b):
			args[i] = reflect.ValueOf(b)
		}
	}
	call := f.Call
	if f.Type().IsVariadic() {
		call = f.CallSlice
	}
	for _, result := range call(args) {
		switch result := result.Interface().(type) {
		case error:
			err = result
		case *bourse.Confirm:
			if result != nil {
				err = result.Wait(ctx)
			}
		case iter.Seq2[*bourse.Browsed, error]:
			for _, err = range result {
				continue
			}
		}
	}
	return err
}

var jsonScalar = regexp.MustCompile(`"[^"]*"|\d+`)

// documents returns copies of a JSON text, each with one key or value replaced.
func (o *oversize) documents(valid string) iter.Seq2[string, string] {
	return func(yield func(where, document string) bool) {
		for _, at := range jsonScalar.FindAllStringIndex(valid, -1) {
			if !yield(valid[max(at[0]-30, 0):at[1]], valid[:at[0]]+`"`+o.huge+`"`+valid[at[1]:]) {
				return
			}
		}
	}
}

// ask judges the response to a request, unless that has succeeded.
func (o *oversize) ask(h http.Handler, where, method, url, body string) {
	status := o.request(h, method, url, body)
	response := string(o.seen.take())
	if status < http.StatusBadRequest {
		o.bound(where)
		return
	}
	o.bound(where, response[:strings.LastIndex(response, " map[")]) // without the headers
}

const (
	publishBody = `{"routing_key":"open","more_keys":["k"],"message_id":"m","group_id":"g","priority":1,"delay_ms":1,"headers":{"h":"v"},` +
		`"header_types":{"h":"string"},"timestamp":"2000-01-01T00:00:00Z","body_base64":"AA=="}`
	bindingBody = `{"exchange":"open.in","queue":"open","routing_key":"k","note":"n"}`
	queueBody   = `{"overflow":"drop-head","dead_letter_exchange":"open.in","dead_letter_routing_key":"k","atomic_set":"a","note":"n"}`
)

var httpBodies = map[string]string{
	"post /publish": publishBody, "post /queues/{name}/messages": publishBody, "put /bindings": bindingBody, "delete /bindings": bindingBody,
	"put /queues/{name}": queueBody, "patch /queues/{name}": queueBody, "post /queues/{name}/cancel": `{"selections":["s"]}`,
	"put /exchanges/{name}":                     `{"type":"consistent-hash","alternate_exchange":"a","hash_header":"h"}`,
	"put /schedules/{name}":                     `{"cron":"* * * * *","time_zone":"UTC","catch_up":"one","message":{"routing_key":"open"}}`,
	"post /queues/{name}/jobs/{job}/reschedule": `{"deliver_at":"2000-01-02T00:00:00Z"}`,
	"post /queues/{name}/revival":               `{"plan":"p"}`,
}

// crossHTTP tries each parameter of each route in openapi.json.
func (o *oversize) crossHTTP() {
	h := admin.Handler(o.host, admin.Options{BehindLogin: true})
	text, err := os.ReadFile("../../../admin/openapi.json")
	require.NoError(o, err)
	var api struct {
		Paths      map[string]map[string]json.RawMessage
		Components struct {
			Parameters map[string]struct{ Name, In string }
		}
	}
	require.NoError(o, json.Unmarshal(text, &api))
	placeholder, reference := regexp.MustCompile(`{\w+}`), regexp.MustCompile(`parameters/(\w+)`)
	fill := func(path string) string {
		return placeholder.ReplaceAllString(strings.Replace(path[1:], "{name}", "open", 1), "1")
	}
	huge := url.PathEscape(o.huge)
	for path, operations := range api.Paths {
		for method, operation := range operations {
			if method == "parameters" {
				continue
			}
			route := method + " " + path
			method = strings.ToUpper(method)
			o.ask(h, route+"?", method, fill(path)+"?"+huge+"=1", "")
			for _, part := range placeholder.FindAllString(path, -1) {
				o.ask(h, route+" "+part, method, fill(strings.Replace(path, part, huge, 1)), httpBodies[route])
			}
			for _, match := range reference.FindAllSubmatch(operation, -1) {
				name := api.Components.Parameters[string(match[1])].Name
				o.ask(h, route+"?"+name, method, fill(path)+"?"+name+"="+huge, "")
			}
			for where, body := range o.documents(httpBodies[route]) {
				o.ask(h, route+" "+where, method, fill(path), body)
			}
		}
	}
	o.ask(h, "no route", "GET", huge, "")
}

// crossAMQP tries tables, since the other fields of the protocol have at most 255 bytes.
func (o *oversize) crossAMQP() {
	huge := o.huge[:60_000] // it must fit into a frame
	for _, name := range []string{
		"x-queue-type", "x-overflow", "x-dead-letter-exchange", "x-message-ttl", "x-unknown", "alternate-exchange", "x-delayed-type",
		"hash-header", "x-match", "x-priority",
	} {
		_, p := o.serveAMQP()
		o.seen.take()
		try := func(class, method uint16, fields ...any) {
			p.call(class, method, append(fields, tableOf(name, huge))...)
			o.bound(fmt.Sprint(name, " in ", class, ".", method), string(o.seen.take()))
		}
		try(50, 10, "open", durableFlag)
		try(50, 10, name, durableFlag)
		try(40, 10, "new", "headers", durableFlag)
		try(50, 20, "open", "amq.headers", "", byte(0))
		try(60, 20, "open", "", byte(0))
		try(40, 10, "delayed", "x-delayed-message", durableFlag)
	}
}

func (o *oversize) crossManagement() {
	server, _ := o.serveAMQP()
	api, err := management.NewHandler(server, management.Options{
		Logger: o.log, Login: func(_ context.Context, user, _ string) (management.User, error) {
			if user != "user" {
				return management.User{}, fmt.Errorf("there is no user %s", user)
			}
			return management.User{Tags: []string{"administrator"}, VHosts: []string{"/"}}, nil
		},
	})
	require.NoError(o, err)
	defer api.Close()
	o.seen.take()
	o.ask(withPassword(api, o.huge, "password"), "the login", "GET", "api/overview", "")
	h := withPassword(api, "user", "password")
	huge := url.PathEscape(o.huge[:5000]) // a longer query is not parsed
	for route := range strings.FieldsSeq(managementRoutes) {
		if i := strings.LastIndex(route, "{"); i >= 0 {
			o.ask(h, route, "GET", "api/"+strings.ReplaceAll(route[:i], "{vhost}", "%2F")+huge, "")
		}
	}
	for _, query := range []string{"page=", "page=1&page_size=", "page=1&use_regex=true&name=(", "sort=", "columns=", "lengths_age="} {
		o.ask(h, query, "GET", "api/queues?"+query+huge, "")
	}
}

const definitionsFile = `{"rabbit_version":"4.2.5","vhosts":[{"name":"/","metadata":{"default_queue_type":"classic"}}],
	"users":[{"name":"u","password_hash":"","hashing_algorithm":"rabbit_password_hashing_sha256","tags":["management"]}],
	"permissions":[{"user":"u","vhost":"/","configure":".*","write":".*","read":".*"}],
	"parameters":[{"vhost":"/","component":"shovel","name":"s","value":{}}],
	"policies":[{"vhost":"/","name":"p","pattern":"q","apply-to":"all","priority":1,"definition":{"overflow":"drop-head"}}],
	"exchanges":[{"vhost":"/","name":"e","type":"headers","arguments":{"alternate-exchange":"a"}}],
	"queues":[{"vhost":"/","name":"q","durable":true,"arguments":{"x-queue-type":"quorum","x-dead-letter-exchange":"e"}}],
	"bindings":[{"vhost":"/","source":"e","destination":"q","destination_type":"queue","routing_key":"k","arguments":{"x-match":"all"}}]}`

func (o *oversize) crossDefinitions() {
	for where, file := range o.documents(definitionsFile) {
		read, err := admin.ReadDefinitions(strings.NewReader(file), "")
		texts := textsOf(err)
		for _, omission := range read.Omissions {
			texts = append(texts, omission.String(), omission.Name, omission.Setting, omission.Reason)
		}
		_, err = deployment.Read(o.ctx, []byte(file), deployment.Scope{})
		o.bound(where, append(texts, textsOf(err)...)...)
	}
	o.bound("the virtual host", textsOf(errOf(admin.ReadDefinitions(strings.NewReader(definitionsFile), o.huge)))...)
}

const asCLI = "BOURSE_TEST_AS_CLI"

// TestMain runs the CLI for crossCLI. Its arguments come from stdin, since the system limits those of a process.
func TestMain(m *testing.M) {
	if os.Getenv(asCLI) == "" {
		testenv.CollectRarely()
		os.Exit(m.Run())
	}
	args, _ := io.ReadAll(os.Stdin) // without arguments the test fails
	os.Args = strings.Split("bourse\n"+string(args), "\n")
	cli.Main()
}

// crossCLI has only commands that fail before they connect or listen.
func (o *oversize) crossCLI() {
	for _, line := range []string{
		"HUGE", "help HUGE", "check HUGE", "stats -HUGE", "dump -state HUGE data", "restore HUGE data", "restore s3://HUGE data",
		"purge HUGE q", "token -expires HUGE name", "serve -dir data -listen off -log-level HUGE", "jobs -timeout xHUGE data",
	} {
		command := exec.CommandContext(o.ctx, os.Args[0])
		command.Dir = o.TempDir()
		command.Env = []string{asCLI + "=1", "BOURSE_SECRET=" + strings.Repeat("secret", 6)}
		command.Stdin = strings.NewReader(strings.NewReplacer(" ", "\n", "HUGE", o.huge).Replace(line))
		output, err := command.CombinedOutput()
		assert.Error(o, err, line)
		o.bound(line, strings.Split(string(bytes.TrimSpace(output)), "\n")...)
	}
}
