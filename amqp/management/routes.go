package management

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// maxQueryBytes bounds the parameters name, columns and sort.
const maxQueryBytes = 8 << 10

// routes are the paths below /api/ that answer GET and HEAD. The first match wins. An http.ServeMux would redirect where RabbitMQ answers,
// and could not tell the name %2F from a trailing slash.
var routes = []struct {
	pattern string
	serve   func(*request) error
}{
	{"queues", limited((*request).listQueues)},
	{"queues/detailed", limited((*request).listDetailedQueues)},
	{"queues/{vhost}", limited((*request).listQueues)},
	{"queues/{vhost}/{queue}", (*request).showQueue},
	{"queues/{vhost}/{queue}/bindings", limited((*request).listBindings)},
	{"exchanges", limited((*request).listExchanges)},
	{"exchanges/{vhost}", limited((*request).listExchanges)},
	{"exchanges/{vhost}/{exchange}", (*request).showExchange},
	{"exchanges/{vhost}/{source}/bindings/source", limited((*request).listBindings)},
	{"exchanges/{vhost}/{destination}/bindings/destination", limited((*request).listBindings)},
	{"bindings", limited((*request).listBindings)},
	{"bindings/{vhost}", limited((*request).listBindings)},
	{"bindings/{vhost}/e/{source}/q/{queue}", limited((*request).listBindings)},
	{"bindings/{vhost}/e/{source}/e/{destination}", limited((*request).listBindings)},
	{"connections", limited((*request).listConnections)},
	{"connections/{connection}", (*request).showConnection},
	{"connections/username/{user}", limited((*request).listConnections)},
	{"connections/{connection}/channels", limited((*request).listChannels)},
	{"channels", limited((*request).listChannels)},
	{"channels/{channel}", (*request).showChannel},
	{"consumers", limited((*request).listConsumers)},
	{"consumers/{vhost}", limited((*request).listConsumers)},
	{"vhosts", limited((*request).listVHosts)},
	{"vhosts/{vhost}", (*request).showVHost},
	{"vhosts/{vhost}/connections", limited((*request).listConnections)},
	{"vhosts/{vhost}/channels", limited((*request).listChannels)},
	{"nodes", (*request).listNodes},
	{"nodes/{node}", (*request).showNode},
	{"overview", (*request).showOverview},
	{"cluster-name", (*request).showClusterName},
	{"whoami", (*request).whoami},
	{"aliveness-test/{vhost}", (*request).testAliveness},
	{"healthchecks/node", (*request).checkLive},
	{"health/checks/virtual-hosts", (*request).checkLive},
	{"health/checks/is-in-service", (*request).checkReady},
	{"health/checks/ready-to-serve-clients", (*request).checkServesClients},
	{"health/checks/below-node-connection-limit", (*request).checkConnectionLimit},
	{"health/checks/alarms", (*request).checkAlarms},
	{"health/checks/local-alarms", (*request).checkLocalAlarms},
	{"health/checks/node-is-quorum-critical", (*request).checkSafeToStop},
	{"health/checks/port-listener/{port}", (*request).checkPort},
	{"health/checks/protocol-listener/{protocols}", (*request).checkProtocols},
}

const (
	inDefinitions = "users, permissions, virtual hosts and policies are in the file of bourse serve -definitions"
	inAdminAPI    = "use the HTTP API at /admin/ on the address of bourse serve -http, or the CLI"
	noSuchFeature = "bourse has no feature flags, streams, shovels or federation"
)

// unsupported has the remedy for each part of RabbitMQ's API that is missing. A 404 would tell a tool that there is no such user or policy.
var unsupported = map[string]string{
	"users": inDefinitions, "user-limits": inDefinitions, "permissions": inDefinitions, "topic-permissions": inDefinitions,
	"policies": inDefinitions, "operator-policies": inDefinitions, "vhost-limits": inDefinitions, "definitions": inDefinitions,
	"feature-flags": noSuchFeature, "deprecated-features": noSuchFeature, "stream": noSuchFeature,
	"shovels": noSuchFeature, "federation-links": noSuchFeature, "parameters": noSuchFeature, "global-parameters": noSuchFeature,
}

func (r *request) route() error {
	// rabbitmq_exporter asks for //api/ if its URL ends with a slash, and RabbitMQ answers that.
	path, isAPI := strings.CutPrefix(strings.TrimLeft(r.URL.EscapedPath(), "/"), "api/")
	const tooManySegments = 7
	segments := strings.SplitN(strings.TrimSuffix(path, "/"), "/", tooManySegments)
	switch {
	case len(r.URL.RawQuery) > maxQueryBytes:
		return badRequest(fmt.Sprintf("the query has more than %d bytes", maxQueryBytes))
	case !isAPI:
		return &refusal{http.StatusNotFound, errNotFound.kind, "there is only the API, below /api/; for the web UI, " + inAdminAPI}
	case slices.Contains(segments, ""):
		return errNotFound
	case r.Method == http.MethodPut && r.matches("vhosts/{vhost}", segments):
		return r.putVHost()
	case r.Method == http.MethodOptions:
		r.w.Header().Set("Allow", readMethods)
		return nil
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return r.readOnly()
	}
	// A parameter that cannot be parsed would be left out, and a missing filter selects all queues.
	if _, err := url.ParseQuery(r.URL.RawQuery); err != nil {
		return badRequest("the query is not URL-encoded: " + err.Error())
	}
	r.columns = parseColumns(r.query.Get("columns"))
	for _, route := range routes {
		if r.matches(route.pattern, segments) {
			return route.serve(r)
		}
	}
	if remedy := unsupported[segments[0]]; remedy != "" {
		return &refusal{http.StatusNotImplemented, "not_implemented", remedy}
	}
	return &refusal{http.StatusNotFound, errNotFound.kind, "bourse does not have this route of RabbitMQ's API; " + inAdminAPI}
}

// matches reports whether the escaped segments of a path fit a pattern, and then sets the values of its wildcards.
func (r *request) matches(pattern string, segments []string) bool {
	if strings.Count(pattern, "/")+1 != len(segments) {
		return false
	}
	parts := strings.Split(pattern, "/")
	for i, part := range parts {
		if part[0] != '{' && part != segments[i] {
			return false
		}
	}
	r.path = map[string]string{}
	for i, part := range parts {
		if part[0] == '{' {
			r.path[strings.Trim(part, "{}")], _ = url.PathUnescape(segments[i]) // EscapedPath is always valid
		}
	}
	return true
}

const readMethods = "HEAD, GET, OPTIONS"

func (r *request) readOnly() error {
	r.w.Header().Set("Allow", readMethods)
	return &refusal{http.StatusMethodNotAllowed, "method_not_allowed", "the management API of bourse is read-only: " + inDefinitions +
		"; declare, publish and get over AMQP; for anything else, " + inAdminAPI}
}
