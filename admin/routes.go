package admin

import (
	_ "embed" // for the OpenAPI file
	"net/http"
	"slices"
	"strings"
)

// route is one operation of the API. A new route also needs an entry in openapi.json and in the tour in openapi_test.go, which compares the
// two.
type route struct {
	method string // every method but GET modifies the broker
	path   string // a segment in braces matches any value
	params string // the query parameters, separated by spaces; {name}, {job}, {signal} and {flow} each add one of their own name
	// serve returns a value to be sent as JSON, an http.HandlerFunc that writes the response itself, or nil for status 204.
	serve func(*server, *request) (any, error)
}

var routes = []route{
	{"GET", "overview", "range", (*server).getOverview},
	{"GET", "cluster", "", (*server).getCluster},
	{"DELETE", "cluster/members/{id}", "", (*server).removeMember},
	{"DELETE", "cluster/members/{id}/removal", "", (*server).cancelRemoval},
	{"PUT", "cluster/voters", "", (*server).putVoters},
	{"POST", "cluster/rebalance", "", (*server).rebalance},
	{"POST", "cluster/moves/pause", "", (*server).pauseMoves},
	{"POST", "cluster/moves/resume", "", (*server).resumeMoves},
	{"POST", "cluster/reserve-stop", "wait_ms", (*server).reserveStop},
	{"GET", "health/live", "", probes["live"].serve},
	{"GET", "health/ready", "", probes["ready"].serve},
	{"GET", "health/safe-to-stop", "", probes["safe-to-stop"].serve},
	{"GET", "openapi.json", "", (*server).getOpenAPI},

	{"GET", "backup", "", (*server).getBackup},

	{"GET", "clients", "search offset limit", (*server).listClients},
	{"DELETE", "clients/{id}", "", (*server).disconnectClient},
	{"GET", "amqp-connections", "search offset limit", (*server).listAMQPConnections},
	{"DELETE", "amqp-connections/{name}", "", (*server).dropAMQPConnection},

	{"GET", "definitions", "vhost", (*server).getDefinitions},
	{"POST", "definitions", "vhost dry_run amqp", (*server).postDefinitions},

	{"GET", "exchanges", "search offset limit", (*server).listExchanges},
	{"GET", "exchanges/{name}", "", (*server).getExchange},
	{"PUT", "exchanges/{name}", "", (*server).putExchange},
	{"DELETE", "exchanges/{name}", "if_unused", (*server).deleteExchange},

	{"GET", "bindings", "exchange queue destination offset limit", (*server).listBindings},
	{"PUT", "bindings", "", (*server).putBinding},
	{"DELETE", "bindings", "", (*server).deleteBinding},

	{"GET", "schedules", "", (*server).listSchedules},
	{"GET", "schedules/{name}", "", (*server).getSchedule},
	{"PUT", "schedules/{name}", "", (*server).putSchedule},
	{"DELETE", "schedules/{name}", "", (*server).deleteSchedule},
	{"POST", "schedules/{name}/pause", "", (*server).pauseSchedule},
	{"POST", "schedules/{name}/resume", "", (*server).resumeSchedule},
	{"POST", "schedules/{name}/run", "", (*server).runSchedule},

	{"GET", "queues", "search problem sort order offset limit", (*server).listQueues},
	{"GET", "queues/{name}", "range", (*server).getQueue},
	{"PUT", "queues/{name}", "", (*server).putQueue},
	{"PATCH", "queues/{name}", "", (*server).patchQueue},
	{"DELETE", "queues/{name}", "if_unused if_empty", (*server).deleteQueue},
	{"GET", "queues/{name}/revival", "", (*server).planRevival},
	{"POST", "queues/{name}/revival", "", (*server).revive},
	{"POST", "queues/{name}/pause", "", (*server).pauseQueue},
	{"POST", "queues/{name}/resume", "", (*server).resumeQueue},
	{"POST", "queues/{name}/purge", "", (*server).purgeQueue},

	{"GET", "queues/{name}/groups", "limit", (*server).listLargestGroups},
	{"GET", "queues/{name}/groups/configured", "after limit", (*server).listConfiguredGroups},
	{"GET", "queues/{name}/group", "group_id", (*server).getGroup},
	{"POST", "queues/{name}/group/pause", "group_id", (*server).pauseGroup},
	{"POST", "queues/{name}/group/resume", "group_id", (*server).resumeGroup},
	{"PUT", "queues/{name}/group/limits", "group_id", (*server).putGroupLimits},

	{"POST", "publish", "", (*server).publishMessage},
	{"POST", "queues/{name}/messages", "", (*server).enqueueMessage},
	{"GET", "queues/{name}/messages", filterParams + " after limit preview", (*server).listMessages},
	{"GET", "queues/{name}/summary", filterParams + " after select", (*server).getSummary},
	{"GET", "queues/{name}/flows", filterParams + " after step scope", (*server).getFlowImpacts},
	{"GET", "queues/{name}/orphans", filterParams + " after", (*server).countOrphans},
	{"GET", "queues/{name}/arrivals", "after limit preview", (*server).listArrivals},
	{"POST", "queues/{name}/cancel", filterParams + " limit all", (*server).cancelMatching},
	{"POST", "queues/{name}/abort", filterParams + " limit all", (*server).abortMatching},
	{"POST", "queues/{name}/promote", filterParams + " limit", (*server).promoteMatching},
	{"POST", "queues/{name}/replay", filterParams + " limit rate " + orphanParams, (*server).replayMatching},

	{"GET", "queues/{name}/messages/{ref}", "preview", (*server).getMessage},
	{"GET", "queues/{name}/messages/{ref}/body", "", (*server).getBody},
	{"PATCH", "queues/{name}/messages/{ref}", "", (*server).editMessage},
	{"DELETE", "queues/{name}/messages/{ref}", "", (*server).cancelMessage},
	{"POST", "queues/{name}/messages/{ref}/abort", "", (*server).abortMessage},
	{"POST", "queues/{name}/messages/{ref}/promote", "", (*server).promoteMessage},
	{"POST", "queues/{name}/messages/{ref}/reschedule", "", (*server).rescheduleMessage},
	{"POST", "queues/{name}/messages/{ref}/replay", orphanParams, (*server).replayMessage},

	{"GET", "queues/{name}/jobs", "state kind after limit", (*server).listFinished},
	{"GET", "queues/{name}/jobs/{job}", "wait_ms", (*server).getJob},
	{"POST", "queues/{name}/jobs/{job}/abort", "", (*server).abortJob},
	{"POST", "queues/{name}/jobs/{job}/promote", "", (*server).promoteJob},
	{"POST", "queues/{name}/jobs/{job}/reschedule", "", (*server).rescheduleJob},
	{"POST", "queues/{name}/jobs/{job}/signals/{signal}", "", (*server).signalJob},

	{"GET", jobSearchPath, jobFilterParams + " after limit preview count select", (*server).searchJobs},
	{"GET", "job-records/{job}", "queue seq preview", (*server).getRecord},
	{"DELETE", "job-records/{job}", "queue", (*server).eraseRecord},
	{"POST", "job-records/{job}/enqueue", "queue seq", (*server).enqueueAgain},
	{"DELETE", "queues/{name}/history", "", (*server).eraseHistory},

	{"GET", "flows", "state name attention after", (*server).listFlows},
	{"GET", "flows/{flow}", "wait_ms", (*server).getFlow},
	{"GET", "flows/{flow}/steps", "state step added_by after", (*server).listSteps},
	{"POST", "flows/{flow}/cancel", "", (*server).cancelFlow},
	{"POST", "flows/{flow}/retry", "", (*server).retryFlow},
	{"POST", "flows/{flow}/skip", "step", (*server).skipStep},
}

// findRoute returns the route for a request, or nil, and all methods that the path supports.
func findRoute(method string, path []string) (found *route, allowed []string) {
	if method == http.MethodHead {
		method = http.MethodGet
	}
	for i := range routes {
		if r := &routes[i]; r.has(path) {
			allowed = append(allowed, r.method)
			if r.method == method {
				found = r
			}
		}
	}
	return found, allowed
}

func (r *route) has(path []string) bool {
	return slices.EqualFunc(strings.Split(r.path, "/"), path, func(own, s string) bool { return own == s || own[0] == '{' && s != "" })
}

// beginsRoute reports whether path begins with the first segment of an API route or of a web UI file. A probe must match the whole path,
// since "health" is also common in a prefix.
func beginsRoute(path []string) bool {
	if path[0] == "health" {
		return isProbe(path)
	}
	return path[0] == "assets" || slices.ContainsFunc(routes, func(r route) bool {
		first, _, _ := strings.Cut(r.path, "/")
		return first == path[0]
	})
}

//go:embed openapi.json
var openAPIFile []byte

func (*server) getOpenAPI(*request) (any, error) {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(openAPIFile) // An error means that the client is gone.
	}), nil
}
