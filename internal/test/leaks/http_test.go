package leaks_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/remote"
)

// httpWay is a request to admin.Handler.
type httpWay struct {
	way
	route string // as the route table has it
	url   string // default: the path of the route, with the queue payroll and its jobs
	body  string
}

// httpWithoutContent has the routes that show nothing of a stored message. They are requested too, after the others.
const httpWithoutContent = `GET cluster, GET health/live, GET health/ready, GET health/safe-to-stop, GET openapi.json, GET clients,
	GET amqp-connections, GET definitions, GET exchanges, GET exchanges/{name}, GET bindings, GET queues, GET queues/{name}/revival,
	GET queues/{name}/group, GET queues/{name}/orphans, GET queues/{name}/flows, DELETE cluster/members/{id},
	DELETE cluster/members/{id}/removal, PUT cluster/voters, POST cluster/rebalance, POST cluster/moves/pause, POST cluster/moves/resume,
	POST cluster/reserve-stop, DELETE clients/{id}, DELETE amqp-connections/{name}, POST definitions, PUT exchanges/{name}, PUT bindings,
	DELETE bindings, POST schedules/{name}/pause, POST schedules/{name}/resume, POST schedules/{name}/run, PUT queues/{name},
	PATCH queues/{name}, POST queues/{name}/revival, POST queues/{name}/pause, POST queues/{name}/resume, POST queues/{name}/group/pause,
	POST queues/{name}/group/resume, PUT queues/{name}/group/limits, POST publish, POST queues/{name}/messages,
	POST queues/{name}/jobs/{job}/signals/{signal}, POST job-records/{job}/enqueue, POST queues/{name}/jobs/{job}/reschedule,
	POST queues/{name}/jobs/{job}/promote, POST queues/{name}/messages/{ref}/reschedule, POST queues/{name}/messages/{ref}/promote,
	POST queues/{name}/messages/{ref}/replay, POST flows/{flow}/retry, POST flows/{flow}/skip, POST flows/{flow}/cancel,
	POST queues/{name}/promote, POST queues/{name}/replay, POST queues/{name}/jobs/{job}/abort, POST queues/{name}/messages/{ref}/abort,
	DELETE queues/{name}/messages/{ref}, POST queues/{name}/cancel, POST queues/{name}/abort, DELETE job-records/{job},
	DELETE queues/{name}/history, POST queues/{name}/purge, DELETE schedules/{name}, DELETE exchanges/{name}, DELETE queues/{name}`

func httpWays() []httpWay {
	get := func(path, url, shows string) httpWay {
		return httpWay{way: way{shows: shows}, route: "GET " + path, url: url}
	}
	// A view with Reads hides what can concern any queue.
	getAny := func(path, url, shows string) httpWay {
		how := get(path, url, shows)
		how.needsMore = true
		return how
	}
	all := []httpWay{
		get("overview", "", "group error"),
		get("queues/{name}", "", "group error"),
		get("queues/{name}/groups", "", "group"),
		get("queues/{name}/groups/configured", "", "group"),
		get("queues/{name}/messages", "", "body header group error step-args"),
		get("queues/{name}/messages", "queues/bourse.parked/messages", "parked error"),
		getAny("queues/{name}/messages", "queues/"+delayQueue+"/messages", "delayed"),
		get("queues/{name}/summary", "queues/bourse.parked/summary", "error"),
		get("queues/{name}/arrivals", "queues/payroll/arrivals?after={arrivals}", "body"),
		get("queues/{name}/messages/{ref}", "", "body header journal"),
		get("queues/{name}/messages/{ref}", "queues/bourse.parked/messages/{parked}", "parked"),
		get("queues/{name}/messages/{ref}/body", "", "body"),
		get("queues/{name}/messages/{ref}/body", "queues/bourse.parked/messages/{parked}/body", "parked"),
		get("queues/{name}/jobs", "", "result error"),
		get("queues/{name}/jobs/{job}", "", "error progress journal signal"),
		get("jobSearchPath", "job-records", "body parked"),
		get("job-records/{job}", "job-records/done", "body header result"),
		get("job-records/{job}", "job-records/dead", "parked"),
		get("job-records/{job}", "job-records/ready?queue=payroll", "large-journal"),
		getAny("flows", "", "step-error"),
		getAny("flows/{flow}", "flows/failed", "step-error"),
		getAny("flows/{flow}/steps", "", "step-result step-error step-retry"),
		getAny("schedules", "", "schedule-header schedule-group"),
		getAny("schedules/{name}", "", scheduleMarks),
		getAny("schedules/{name}", "schedules/routed", "routed-schedule"),
		getAny("backup", "", "body header parked schedule-body"),
		{way{shows: scheduleMarks, needsMore: true}, "PUT schedules/{name}", "", `{"every_ms":1000,"message":{"routing_key":"payroll"}}`},
		{route: "PATCH queues/{name}/messages/{ref}", body: `{"priority":0}`},
	}
	for route := range strings.SplitSeq(httpWithoutContent, ",") {
		all = append(all, httpWay{route: strings.TrimSpace(route)})
	}
	return all
}

// request records the whole response, and returns its status.
func (w *world) request(h http.Handler, method, url, body string) int {
	r := httptest.NewRequestWithContext(w.ctx, method, "/"+url, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	response := httptest.NewRecorder()
	h.ServeHTTP(response, r)
	_, _ = fmt.Fprintln(&w.seen, response.Code, response.Body, response.Header())
	return response.Code
}

func withPassword(h http.Handler, user, password string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.SetBasicAuth(user, password)
		h.ServeHTTP(w, r)
	})
}

// handlers has the forms in which a program can give a caller the HTTP API.
var handlers = map[string]func(w *world) http.Handler{
	"a view": func(w *world) http.Handler {
		var view admin.View
		if w.caller.name != owner.name {
			view.Reads = func(queue string) bool { return w.caller.may(remote.Consume, queue) }
		}
		h := admin.Handler(w.host, admin.Options{Backup: true})
		return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) { h.ServeHTTP(out, admin.WithView(r, view)) })
	},
	"a client": func(w *world) http.Handler {
		return admin.Handler(w.dial(new(recorder)), admin.Options{BehindLogin: true, Backup: true})
	},
	"a password": func(w *world) http.Handler {
		return withPassword(admin.Handler(w.host, admin.Options{Password: owner.name, Backup: true}), "user", w.caller.name)
	},
	"no login": func(w *world) http.Handler { return admin.Handler(w.host, admin.Options{Backup: true}) },
}

func crossHTTP(t *testing.T, c caller) {
	for form, handler := range handlers {
		if c.name != guest.name && (form == "no login" || form == "a password" && c.name != owner.name) {
			continue
		}
		inWorld(t, c, func(w *world) {
			awaitProblems()
			assert.NoError(w, w.host.PauseGroup(w.ctx, "payroll", "paused"+mark("group")))
			before, _ := w.host.Arrivals(w.ctx, "payroll", "", 1)
			w.publish(markedMessage("new"))
			fill := strings.NewReplacer("schedules/{name}", "schedules/"+daily.Name, "exchanges/{name}", "exchanges/payroll.in",
				"{name}", "payroll", "{job}", "ready", "{flow}", "running", "{signal}", "go", "{id}", "1", "{arrivals}", before.Next,
				"{ref}", w.refOf("payroll", "ready"), "{parked}", w.refOf(bourse.ParkingQueue, "dead"))
			h := handler(w)
			for _, how := range httpWays() {
				method, path, _ := strings.Cut(how.route, " ")
				url := fill.Replace(cmp.Or(how.url, path))
				how.name = fmt.Sprintf("%s %s with %s", method, url, form)
				w.request(h, method, url, how.body)
				w.check(how.way)
			}
		})
	}
}

// refOf returns how the HTTP API names a message.
func (w *world) refOf(queue, id string) string {
	w.request(admin.Handler(w.host, admin.Options{BehindLogin: true}), "GET", "queues/"+queue+"/messages?id="+id, "")
	output := w.seen.take()
	match := regexp.MustCompile(`"ref": ?"([^"]+)"`).FindSubmatch(output)
	if match == nil {
		w.Fatalf("no ref in %s", output)
	}
	return string(match[1])
}
