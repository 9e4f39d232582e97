// Package leaks_test crosses every way to read the content of a message with every kind of caller.
//
// Goal: a caller sees content only with the permission for its queue, and a new call or route cannot be added without saying what it
// shows. Method: all content of the queue payroll is marked. Each caller tries each way, and all that it receives is searched for marks.
// So that this cannot pass by accident, a caller with the permission must find the marks that the way is said to show.
package leaks_test

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

// caller is a set of permissions. Each protocol derives its own form from may.
type caller struct {
	name   string
	may    func(action remote.Action, name string) bool
	maySee string // marks
}

func isSecret(name string) bool { return strings.HasPrefix(name, "payroll") }

var (
	owner    = caller{"owner", func(remote.Action, string) bool { return true }, allMarks}
	reader   = caller{"reader", func(a remote.Action, _ string) bool { return a == remote.Consume }, allMarks}
	operator = caller{"operator", func(a remote.Action, name string) bool { return a != remote.Consume || !isSecret(name) }, outcomeMarks}
	outsider = caller{"outsider", func(_ remote.Action, name string) bool { return !isSecret(name) }, ""}
	guest    = caller{"guest", func(remote.Action, string) bool { return false }, ""}
)

// way is one attempt to read content.
type way struct {
	name  string
	shows string // the marks that the owner must find, and the reader too unless needsMore is set
	// needsMore says that the permission to consume from payroll is not enough.
	needsMore bool
	// input has the marks that the workers of other queues may see here.
	input string
}

func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return slices.Contains(some, name) })
}

// check judges what the caller has received since the last check, and what the host has logged.
func (w *world) check(how way) {
	w.Helper()
	output := w.seen.take()
	found := marksIn(output)
	assert.Empty(w, without(found, strings.Fields(w.caller.maySee+" "+how.input)), "%s leaks to the %s", how.name, w.caller.name)
	if w.caller.name == owner.name || w.caller.name == reader.name && !how.needsMore {
		tail := output[max(len(output)-200, 0):]
		assert.Empty(w, without(strings.Fields(how.shows), found), "%s shows too little to the %s: %q", how.name, w.caller.name, tail)
		assert.False(w, how.shows == "" && len(found) > 0, "%s is classified as without content, but shows %v", how.name, found)
	}
	// The host's own log has the errors of handlers, and the IDs of messages and groups.
	assert.Subset(w, []string{"error", "step-error", "step-retry", "group"}, marksIn(w.logged.take()), "the log after %s", how.name)
}

func TestContentNeedsThePermissionForItsQueue(t *testing.T) {
	for _, c := range []caller{owner, reader, operator, outsider, guest} {
		t.Run(c.name, func(t *testing.T) {
			t.Run("Go", func(t *testing.T) { crossGo(t, c) })
			t.Run("HTTP", func(t *testing.T) { crossHTTP(t, c) })
			t.Run("AMQP", func(t *testing.T) { crossAMQP(t, c) })
			t.Run("monitoring", func(t *testing.T) { crossMonitoring(t, c) })
		})
	}
}

func TestTheLogHasTheErrorsOfHandlers(t *testing.T) {
	inWorld(t, owner, func(w *world) { require.Contains(w, marksIn(w.logged.take()), "error") })
}

// declared returns the first group of each match of a pattern in the source files of a glob. Go does not let one package import the
// tables of all protocols.
func declared(t *testing.T, prefix, glob, pattern string) (names []string) {
	files, err := filepath.Glob(filepath.Join("..", "..", "..", glob))
	require.NoError(t, err)
	for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(source), -1) {
			names = append(names, prefix+strings.Join(match[1:], " "))
		}
	}
	return names
}

func TestEveryWayIsClassified(t *testing.T) {
	exist := slices.Concat(
		declared(t, "call.", "remote/internal/protocol/*.go", `newCall\[.*\]\("(\w+)"\)`),
		declared(t, "frame.", "remote/internal/protocol/*.go", `(?m)^(?:\t|const )Frame(\w+) += \d`),
		declared(t, "flow.", "flow/*.go", `(?m)^func ([A-Z]\w*)(?:\[.*\])?\(\s*ctx`),
		declared(t, "durable.", "durable/*.go", `(?m)^func ([A-Z]\w*)(?:\[.*\])?\(\s*ctx`),
		declared(t, "amqp.", "amqp/internal/frame/id.go", `(?m)^\t(\w+) +ID = `),
		declared(t, "", "admin/routes.go", `(?m)^\t\{"([A-Z]+)", "?([^",]+)"?,`),
		declared(t, "management.", "amqp/management/routes.go", `(?m)^\t\{"([^"]+)",`),
	)
	for _, api := range []reflect.Type{
		reflect.TypeFor[*bourse.Broker](), reflect.TypeFor[*bourse.Subscription](), reflect.TypeFor[*bourse.Delivery](),
	} {
		for method := range api.Methods() {
			exist = append(exist, api.Elem().Name()+"."+method.Name)
		}
	}

	classified := map[string]bool{}
	add := func(prefix, names string) {
		for name := range strings.FieldsSeq(names) {
			classified[prefix+name] = true
		}
	}
	for _, how := range goWays {
		add("", how.covers)
	}
	for prefix, names := range goWithoutContent {
		add(prefix, names)
	}
	for _, how := range amqpWays {
		add("amqp.", how.covers)
	}
	add("amqp.", amqpWithoutContent)
	add("management.", managementRoutes)
	for _, how := range httpWays() {
		classified[how.route] = true
	}
	for _, name := range exist {
		assert.True(t, classified[name], "%q is new: add a way that tries it, or list it as without content", name)
	}
	assert.Subset(t, exist, slices.Collect(maps.Keys(classified)), "a classified name no longer exists, or was not found in the source")
}
