package admin_test

// Goal: openapi.json says what the handler does. Method: its operations, parameters and schemas are compared with the routes and the Go
// types; a tour calls every operation; and every request and response of every test of the API is checked against it.

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
)

var openAPI = sync.OnceValue(func() (doc object) {
	b, err := os.ReadFile("openapi.json")
	if err == nil {
		err = json.Unmarshal(b, &doc)
	}
	if err != nil {
		panic(err)
	}
	return doc
})

// resolved returns an object of the file, or the one that it refers to.
func resolved(v any) object {
	o, _ := v.(map[string]any)
	if ref, ok := o["$ref"].(string); ok {
		return openAPI().at(strings.ReplaceAll(ref[2:], "/", ".")).(map[string]any)
	}
	return o
}

func listAt(o object, key string) []any { list, _ := o[key].([]any); return list }

// operationOf returns the operation of a request and its name, or nil.
func operationOf(method, escapedPath string) (object, string) {
	for path, item := range resolved(openAPI()["paths"]) {
		fits := slices.EqualFunc(strings.Split(path, "/"), strings.Split(escapedPath, "/"), func(own, s string) bool {
			return own == s || strings.HasPrefix(own, "{")
		})
		if fits {
			return resolved(resolved(item)[strings.ToLower(method)]), method + " " + path
		}
	}
	return nil, ""
}

func conformsToOpenAPI(t *testing.T, r *http.Request, sent string, w *httptest.ResponseRecorder) {
	t.Helper()
	op, name := operationOf(r.Method, r.URL.EscapedPath())
	if op == nil && w.Code < 400 {
		return // HEAD, or the page
	}
	answer := resolved(openAPI().at("components.responses.Error"))
	if w.Code < 400 {
		answer = resolved(op.at(fmt.Sprint("responses.", w.Code)))
		require.NotNil(t, answer, "%s has no status %d", name, w.Code)
		if schema := op.at("requestBody.content.application/json.schema"); schema != nil && sent != "" {
			require.NoError(t, conformsAsText(schema, []byte(strings.TrimPrefix(sent, "\uFEFF"))), "request of %s", name)
		}
	}
	content, typed := resolved(answer["content"])[w.Header().Get("Content-Type")]
	require.Equal(t, w.Code != http.StatusNoContent, typed, "%s answers with %q", name, w.Header().Get("Content-Type"))
	if schema := resolved(content)["schema"]; schema != nil {
		require.NoError(t, conformsAsText(schema, w.Body.Bytes()), "answer of %s", name)
	}
}

func conformsAsText(schema any, text []byte) error {
	var v any
	if err := json.Unmarshal(text, &v); err != nil {
		return err
	}
	return conforms(resolved(schema), v)
}

// conforms knows the part of JSON Schema that the file uses, and fails for the rest.
func conforms(schema object, v any) error {
	members, isObject := v.(map[string]any)
	text, isText := v.(string)
	number, isNumber := v.(float64)
	list, isList := v.([]any)
	_, isBool := v.(bool)
	is := map[any]bool{
		"object": isObject, "string": isText, "number": isNumber, "array": isList, "boolean": isBool, "null": v == nil,
		"integer": isNumber && number == math.Trunc(number) && math.Abs(number) < 1<<53,
	}
	for word, rule := range schema {
		ok := true
		switch word {
		case "type":
			ok = slices.ContainsFunc(listAt(schema, word), func(t any) bool { return is[t] }) || listAt(schema, word) == nil && is[rule]
		case "enum":
			ok = slices.Contains(rule.([]any), v)
		case "pattern":
			ok = regexp.MustCompile(rule.(string)).MatchString(text)
		case "format":
			_, err := time.Parse(time.RFC3339, text)
			ok = err == nil
		case "minimum":
			ok = !isNumber || number >= rule.(float64)
		case "maximum":
			ok = number <= rule.(float64)
		case "required":
			ok = !slices.ContainsFunc(rule.([]any), func(name any) bool { _, there := members[name.(string)]; return !there })
		case "properties", "additionalProperties", "items", "description", "contentEncoding", "default":
		default:
			ok = false
		}
		if !ok {
			return fmt.Errorf(": %.200s breaks %s %v", fmt.Sprint(v), word, rule)
		}
	}
	for i, e := range list {
		if err := conforms(resolved(schema["items"]), e); err != nil {
			return fmt.Errorf(".%d%w", i, err)
		}
	}
	for name, member := range members {
		rule, named := resolved(schema["properties"])[name]
		if !named {
			rule = schema["additionalProperties"]
		}
		if rule == false {
			return fmt.Errorf(".%s is not in the schema", name)
		}
		if err := conforms(resolved(rule), member); err != nil {
			return fmt.Errorf(".%s%w", name, err)
		}
	}
	return nil
}

func TestOpenAPIHasTheRoutes(t *testing.T) {
	routes, described := admin.RouteTable(), []string{}
	for path, item := range resolved(openAPI()["paths"]) {
		for method, op := range resolved(item) {
			if method == "parameters" {
				continue
			}
			name, params := strings.ToUpper(method)+" "+path, []string{}
			for _, p := range slices.Concat(listAt(resolved(item), "parameters"), listAt(resolved(op), "parameters")) {
				if p := resolved(p); p["in"] == "query" {
					params = append(params, p.text("name"))
				} else {
					assert.Contains(t, path, "{"+p.text("name")+"}")
				}
			}
			assert.ElementsMatch(t, routes[name], params, name)
			described = append(described, name)
		}
	}
	assert.ElementsMatch(t, slices.Collect(maps.Keys(routes)), described)
	types := openAPI().at("components.schemas.ErrorValue.properties.type.enum")
	assert.ElementsMatch(t, slices.Collect(maps.Keys(admin.ErrorStatus())), types)
}

// Fields that are mostly left out would escape the check of responses.
func TestOpenAPIHasTheFields(t *testing.T) {
	var compare func(where string, schema object, of reflect.Type)
	compare = func(where string, schema object, of reflect.Type) {
		switch {
		case of.Kind() == reflect.Pointer:
			compare(where, schema, of.Elem())
		case of.Kind() == reflect.Slice:
			compare(where, resolved(schema["items"]), of.Elem())
		case of.Kind() == reflect.Struct && schema["format"] == nil:
			var names []string
			for _, field := range reflect.VisibleFields(of) {
				if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
					names = append(names, name)
					compare(where+"."+name, resolved(schema.at("properties."+name)), field.Type)
				}
			}
			assert.ElementsMatch(t, names, slices.Collect(maps.Keys(resolved(schema["properties"]))), where)
		}
	}
	for name, of := range admin.SchemaTypes {
		compare(name, resolved(openAPI().at("components.schemas."+name)), of)
	}
}

// tour calls every operation. Queue "dead" has two dead letters, and "later" three delayed messages. The flow "f" has ended.
var tour = []string{
	`PUT /exchanges/e {"type":"headers"}`, `PUT /queues/q {"status":{"window_ms":"1h","list":true},"history":{"window_ms":"1d"}}`,
	`PATCH /queues/q {"max_length":5}`,
	`PUT /bindings {"exchange":"e","queue":"q","headers":{"a":null}}`, `PUT /schedules/s {"cron":"@daily","message":{"routing_key":"q"}}`,
	`POST /publish {"exchange":"e","headers":{"a":1}}`, `POST /queues/q/messages {"body":"x"}`,
	"GET /overview", "GET /cluster", "GET /openapi.json", "GET /exchanges", "GET /exchanges/e", "GET /bindings", "GET /schedules",
	"GET /schedules/s", "GET /queues", "GET /queues/q", "GET /queues/dead/messages", "GET /queues/dead/summary",
	"GET /health/live", "GET /health/ready", "GET /health/safe-to-stop", "GET /clients", "GET /amqp-connections",
	"GET /queues/q/arrivals", "GET /definitions", `POST /definitions {"queues":[{"name":"imported"}]}`,
	"GET /queues/q/messages/1", "GET /queues/q/messages/2/body", `PATCH /queues/q/messages/1 {"body":"y"}`, "DELETE /queues/q/messages/1",
	"POST /schedules/s/pause", "POST /schedules/s/resume", `POST /queues/later/messages/1/reschedule {"delay_ms":60000}`,
	"POST /queues/later/messages/1/promote", "POST /queues/later/promote", "POST /queues/later/cancel?all=true",
	"POST /queues/dead/messages/1/replay", "POST /queues/dead/replay",
	`POST /queues/q/messages {"message_id":"j"}`, "GET /queues/q/jobs/j",
	`POST /queues/q/jobs/j/reschedule {"deliver_at":"2031-01-01T00:00:00Z"}`, "POST /schedules/s/run",
	"POST /queues/q/jobs/j/signals/go true", "POST /queues/q/jobs/j/promote", "POST /queues/q/jobs/j/abort",
	"GET /queues/q/jobs", "POST /queues/q/messages/2/abort", "POST /queues/q/abort?kind=k",
	"GET /job-records", "GET /job-records?count=true", "GET /job-records/j", "POST /job-records/j/enqueue", "DELETE /job-records/j",
	"DELETE /queues/q/history",
	"GET /queues/q/orphans", "GET /queues/q/flows", "GET /flows", "GET /flows/f", "GET /flows/f/steps", "POST /flows/f/retry",
	"POST /flows/f/skip?step=b", "POST /flows/f/cancel",
	"POST /queues/q/group/pause?group_id=g", `PUT /queues/q/group/limits?group_id=g {"concurrency":2}`, "GET /queues/q/groups",
	"GET /queues/q/groups/configured", "GET /queues/q/group?group_id=g", "POST /queues/q/group/resume?group_id=g",
	"POST /queues/q/pause", "POST /queues/q/resume", "POST /queues/q/purge",
	`DELETE /bindings {"exchange":"e","queue":"q","headers":{"a":null}}`, "DELETE /schedules/s", "DELETE /exchanges/e", "DELETE /queues/q",
}

func tourFixture(t *testing.T) *fixture {
	f := newFixture(t, bourse.Queue{Name: "later"}, bourse.Queue{Name: "dead"},
		bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}})
	f.sendMany("later", 3, bourse.Message{Delay: time.Hour})
	f.sendMany("jobs", 2, bourse.Message{})
	f.kill("jobs", 2, "no")
	kind := bourse.Kind[int]{Name: "k", Queue: "jobs"}
	f.startFlow(flow.Flow{ID: "f", Steps: flow.Chain(flow.NewStep("a", kind, 1), flow.NewStep("b", kind, 2))})
	require.NoError(t, flow.Skip(f.ctx, f.b, "f", "b"))
	f.untilReady("jobs", 1)
	require.NoError(t, f.take("jobs").Ack())
	f.awaitFlow("f")
	f.clock.Advance(time.Minute)
	return f
}

func TestOpenAPITour(t *testing.T) {
	f, left := tourFixture(t), admin.RouteTable()
	for _, line := range tour {
		f.ok(line)
		parts := strings.Fields(strings.Replace(line, "?", " ", 1))
		_, name := operationOf(parts[0], parts[1])
		delete(left, name)
	}
	delete(left, "DELETE /amqp-connections/{name}") // needs a server; see TestDropAMQPConnection
	delete(left, "DELETE /clients/{id}")            // needs an ID; see TestDisconnectClient
	delete(left, "DELETE /cluster/members/{id}")    // these need a cluster; see TestChangingMembers
	delete(left, "DELETE /cluster/members/{id}/removal")
	delete(left, "PUT /cluster/voters")
	f.ok("POST /cluster/reserve-stop").has(t, `{"ok":true,"for_ms":null}`)
	delete(left, "POST /cluster/reserve-stop")
	for _, path := range []string{"rebalance", "moves/pause", "moves/resume"} { // see TestPlacingReplicas
		delete(left, "POST /cluster/"+path)
	}
	delete(left, "GET /queues/{name}/revival") // see TestRevival
	delete(left, "POST /queues/{name}/revival")
	f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, Backup: true})
	f.ok("GET /backup")
	delete(left, "GET /backup")
	assert.Empty(t, left, "not called")
	assert.Equal(t, openAPI(), f.ok("GET /openapi.json"))
	for _, param := range []string{"sort", "problem"} {
		for _, value := range openAPI().at("components.parameters." + param + ".schema.enum").([]any) {
			f.ok(fmt.Sprintf("GET /queues?%s=%s", param, value))
		}
	}
}
