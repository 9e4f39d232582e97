//go:build ci || long

package architecture_test

// This file has the tables of what each package may import.

// layout says what the packages in each folder may import beyond the standard library. The longest matching folder counts, and a folder
// that is not listed may hold no Go file. Packages of this repository are written without the module path: "." is the root package, and
// "./..." is any of them. "*" is any other module.
var layout = map[string]struct {
	below   bool     // the entry holds for the folders below too
	imports []string // allowed in all files
	tests   []string // allowed in test files too
}{
	".": {
		tests: testModules,
		imports: []string{
			"engine", "storage", "internal/model", "internal/topology", "internal/route", "internal/errtext", "internal/logging",
			"internal/backend",
			"internal/chans", "internal/guard", "internal/clock", "internal/meter", "internal/payload", "internal/jobs/pool",
			"internal/jobs/jobsearch",
			"internal/jobs/identity",
			"internal/outbound", "internal/jobs/orphan", "internal/jobs/collect", "internal/jobhealth", "internal/diskhealth", "internal/offsite",
			// These only serve to open a backend; see checkBackend.
			"internal/embedded", "internal/admit", "internal/localengine", "internal/offline/repair", "internal/offline/backupfile",
			"internal/logapi", "internal/direct",
		}},
	"internal/jobs/pool": {tests: testModules, imports: []string{
		"engine", "internal/model", "internal/errtext", "internal/invariant", "internal/backend", "internal/chans", "internal/clock",
		"internal/guard", "internal/meter", "internal/jobs/collect", "internal/logging", "internal/jobhealth", "internal/diskhealth",
	}},
	"internal/logapi": {imports: []string{"engine"}},
	"internal/direct": {imports: []string{
		"internal/logapi", "engine", "storage", "internal/model", "internal/clock", "internal/diskhealth", "internal/jobhealth",
	}},
	"internal/diskhealth": {tests: testModules, imports: []string{"engine", "internal/errtext", "internal/model"}},
	"internal/jobhealth":  {tests: testModules, imports: []string{"internal/model", "internal/clock", "internal/logging"}},
	"internal/jobs/collect": {
		imports: []string{"internal/model", "internal/clock", "internal/guard", "internal/invariant", "internal/logging"},
	},
	"internal/embedded": {tests: append([]string{"internal/route", "internal/wire"}, testModules...), imports: []string{
		"internal/rabbitmq/amqpnote", "internal/jobs/identity",
		"engine", "storage", "internal/admit", "internal/backend", "internal/chans", "internal/clock", "internal/cron", "internal/errtext",
		"internal/guard", "internal/invariant", "internal/localengine", "internal/logging", "internal/machine", "internal/model",
		"internal/payload", "internal/topology", "internal/embedded/brokerenv", "internal/embedded/commandlog",
		"internal/embedded/consumer", "internal/embedded/replica", "internal/embedded/replicaset", "internal/logapi", "internal/direct",
	}},
	"internal/embedded/replicaset": {tests: append([]string{"internal/codec"}, testModules...), imports: []string{
		"engine", "internal/backend", "internal/chans", "internal/errtext", "internal/invariant", "internal/localengine",
		"internal/logging", "internal/machine", "internal/model", "internal/topology", "internal/embedded/brokerenv",
		"internal/embedded/commandlog", "internal/embedded/replica", "internal/embedded/replicastate", "internal/offline/export",
		"internal/clock", "internal/diskhealth", "internal/wire", "internal/offsite", "internal/direct", "internal/logapi",
	}},
	"internal/embedded/replica": {tests: append([]string{"internal/route"}, testModules...), imports: []string{
		"engine", "internal/admit", "internal/backend", "internal/chans", "internal/clock", "internal/codec", "internal/errtext",
		"internal/invariant", "internal/localengine", "internal/machine", "internal/meter", "internal/model", "internal/outbound",
		"internal/payload", "internal/topology", "internal/wire", "internal/embedded/brokerenv", "internal/embedded/commandlog",
		"internal/machine/history", "internal/btree", "storage",
		"internal/embedded/consumer", "internal/embedded/replicastate", "internal/logapi", "internal/direct",
	}},
	"internal/embedded/consumer": {tests: append([]string{"internal/clock"}, testModules...), imports: []string{
		"internal/diskhealth",
		"engine", "storage", "internal/backend", "internal/btree", "internal/chans", "internal/errtext", "internal/invariant",
		"internal/localengine", "internal/machine", "internal/model", "internal/outbound", "internal/payload", "internal/wire",
		"internal/embedded/brokerenv", "internal/embedded/commandlog", "internal/embedded/replicastate", "internal/jobs/suspect",
		"internal/logapi",
	}},
	"internal/jobs/suspect": {tests: testModules, imports: []string{"internal/logapi", "engine", "internal/model"}},
	"internal/jobs/jobsearch": {tests: testModules, imports: []string{
		"engine", "internal/backend", "internal/errtext", "internal/model", "internal/topology",
	}},
	"internal/embedded/commandlog": {tests: append([]string{"internal/clock"}, testModules...), imports: []string{
		"engine", "internal/chans", "internal/errtext", "internal/localengine", "internal/machine", "internal/model", "internal/payload",
		"internal/embedded/brokerenv", "storage", "internal/direct", "internal/backend", "internal/logapi",
	}},
	"internal/embedded/replicastate": {tests: append([]string{"engine"}, testModules...), imports: []string{
		"internal/invariant", "internal/machine", "internal/model", "internal/embedded/brokerenv",
	}},
	"internal/embedded/brokerenv": {tests: testModules, imports: []string{
		"engine", "internal/clock", "internal/guard", "internal/model", "internal/outbound", "internal/payload", "internal/topology",
		"internal/diskhealth", "internal/offsite", "internal/backend",
		"internal/jobs/suspect",
		"internal/chans",
	}},
	"internal/offline/export": {tests: testModules, imports: []string{
		"engine", "storage", "internal/model", "internal/topology", "internal/machine", "internal/errtext", "internal/localengine",
		"internal/payload", "internal/cron",
		"internal/wire", "internal/logapi",
	}},
	"internal/offline/split": {imports: []string{
		"engine", "storage", "internal/model", "internal/topology", "internal/machine", "internal/errtext", "internal/wire",
		"internal/localengine", "internal/logapi", "internal/offsite",
	}},
	"internal/codec": {imports: []string{
		"engine", "storage", "internal/model", "internal/route", "internal/errtext", "internal/wire", "internal/backend",
	}},
	"internal/backend": {tests: testModules, imports: []string{
		"engine", "internal/model", "internal/topology", "internal/errtext", "internal/chans", "internal/payload", "internal/clock",
		"internal/route", "internal/jobhealth",
		"internal/outbound", "storage", "internal/logapi",
	}},
	"internal/finished": {imports: []string{
		".", "engine", "internal/backend", "internal/errtext", "internal/model", "internal/topology",
	}},

	"internal/offline/repair": {imports: []string{
		"engine", "storage", "internal/model", "internal/topology", "internal/machine", "internal/errtext", "internal/wire",
		"internal/localengine", "internal/payload", "internal/logapi",
	}},
	"internal/payload": {tests: append([]string{"internal/invariant"}, testModules...), imports: []string{
		"engine", "storage", "internal/model", "internal/errtext", "internal/wire", "github.com/klauspost/compress", "internal/logapi",
	}},
	"internal/localengine": {tests: testModules, imports: []string{
		"engine", "storage", "internal/model", "internal/machine", "internal/errtext", "internal/wire", "internal/invariant",
		"internal/logging",
		"internal/backend", "internal/chans", "internal/clock", "internal/admit", "internal/diskhealth", "internal/offsite/logcopy",
		"internal/offsite", "internal/logapi", "internal/direct",
	}},
	"internal/offsite": {tests: testModules, imports: []string{
		"engine", "storage", "internal/backend", "internal/chans", "internal/clock", "internal/errtext", "internal/guard",
		"internal/offsite/logcopy",
		"internal/logging", "internal/wire", "github.com/klauspost/compress",
	}},
	"internal/offsite/logcopy": {},
	"internal/outbound":        {tests: testModules, imports: []string{"internal/chans", "internal/clock"}},
	"internal/admit": {tests: append([]string{"internal/machine"}, testModules...), imports: []string{
		"engine", "internal/model", "internal/errtext", "internal/backend", "internal/chans",
	}},
	"internal/cron":  {tests: testModules, imports: []string{"engine", "internal/model", "internal/cron/zones", "github.com/robfig/cron/v3"}},
	"internal/clock": {tests: testModules, imports: []string{"internal/model"}},
	"internal/meter": {tests: testModules, imports: []string{"internal/model", "internal/topology"}},
	"internal/guard": {tests: testModules, imports: []string{"internal/errtext", "internal/model"}},
	"internal/chans": {tests: testModules},
	"storage": {tests: testModules, imports: []string{
		"internal/wire", "internal/invariant", "internal/logging", "internal/clock", "internal/diskhealth", "github.com/klauspost/compress",
		"internal/diskhealth/occupy", "internal/offline/backupfile", "internal/offsite/logcopy",
	}},
	"internal/offline/backupfile": {},
	"internal/diskhealth/occupy":  {},
	"engine":                      {imports: []string{"internal/errtext"}},
	// Only the in-process backend and the offline tools import the state machine. Other packages need no more than model and topology.
	"internal/machine": {tests: testModules, imports: []string{
		"engine", "internal/model", "internal/topology", "internal/route", "internal/errtext", "internal/wire", "internal/invariant",
		"internal/btree", "internal/machine/backlog", "internal/machine/flowgraph",
		"internal/machine/history", "internal/machine/ledger", "internal/machine/groups", "internal/machine/dedup",
		"internal/machine/status", "internal/machine/journal", "internal/machine/health", "internal/machine/trees", "internal/logapi",
	}},
	"internal/machine/ledger":  {tests: testModules, imports: partImports},
	"internal/machine/groups":  {tests: testModules, imports: partImports},
	"internal/machine/dedup":   {tests: testModules, imports: partImports},
	"internal/machine/status":  {tests: testModules, imports: partImports},
	"internal/machine/journal": {tests: testModules, imports: partImports},
	"internal/machine/health":  {tests: testModules, imports: partImports},
	"internal/machine/trees":   {tests: testModules, imports: partImports},
	"internal/machine/backlog": {tests: append([]string{"internal/route"}, testModules...), imports: []string{
		"engine", "internal/model", "internal/wire", "internal/invariant", "internal/btree", "internal/logapi",
	}},
	"internal/machine/history": {tests: testModules, imports: []string{"internal/logapi", "engine", "internal/model", "internal/wire"}},
	"internal/machine/flowgraph": {tests: testModules, imports: []string{
		"engine", "internal/model", "internal/errtext", "internal/wire", "internal/invariant", "internal/btree", "internal/logapi",
	}},
	"internal/machine/simulation": {tests: []string{
		"engine", "internal/btree", "internal/machine", "internal/model", "internal/topology", "internal/route", "internal/logapi",
	}},
	"internal/topology": {tests: testModules, imports: []string{
		"engine", "internal/model", "internal/route", "internal/errtext", "internal/wire", "internal/invariant", "internal/btree",
		"internal/logapi",
	}},
	"internal/model": {tests: testModules, imports: []string{
		"engine", "internal/logapi", "internal/route", "internal/wire", "internal/invariant", "internal/rabbitmq/amqpprop",
		"internal/errtext",
	}},
	"internal/route": {tests: testModules, imports: []string{
		"internal/rabbitmq/amqpprop",
		"engine", "internal/errtext", "internal/wire", "internal/invariant", "internal/btree",
	}},
	"internal/jobs/orphan": {tests: testModules, imports: []string{"engine", "internal/backend", "internal/errtext", "internal/model"}},
	"internal/btree":       {tests: testModules, imports: []string{"github.com/google/btree"}},
	"internal/errtext":     {tests: testModules},
	"internal/wire":        {tests: testModules},
	"internal/invariant":   {tests: testModules},
	"internal/logging":     {tests: testModules, imports: []string{"internal/guard", "internal/errtext"}},
	"internal/cron/zones":  {tests: testModules},
	"flow": {imports: []string{".", "engine", "internal/backend", "internal/model", "internal/errtext", "internal/clock",
		"internal/jobs/identity"}, tests: append(testModules, "boursetest", "remote", "storage")},
	// No package of the library imports durable, so only programs that use it link it.
	"durable": {tests: append(testModules, "boursetest", "flow", "remote", "internal/invariant"), imports: []string{
		".", "engine", "internal/backend", "internal/model", "internal/errtext", "internal/clock", "internal/jobs/pool", "internal/route",
		"internal/jobs/stepcontext", "internal/guard", "internal/jobhealth", "internal/jobs/identity", "storage",
	}},
	"internal/jobs/stepcontext": {},
	"internal/jobs/identity":    {imports: []string{"internal/model"}, tests: testModules},
	// Nor does any import outbox, which would link database/sql.
	"outbox": {tests: append(testModules, "storage"), imports: []string{
		".", "engine", "internal/backend", "internal/model", "internal/topology", "internal/route", "internal/errtext", "internal/clock",
		"internal/chans", "internal/codec", "internal/guard", "internal/logging", "internal/wire", "internal/jobs/stepcontext",
		"internal/jobhealth", "internal/jobs/identity", "internal/jobs/pool",
	}},
	"admin": {tests: append(testModules, "storage", "remote", "internal/topology"), imports: []string{
		"internal/jobs/jobsearch", "internal/finished", "internal/errtext",
		"internal/diskhealth",
		".", "flow", "amqp", "engine", "internal/backend", "internal/outbound", "internal/rabbitmq/amqpprop", "internal/jobs/orphan",
		"admin/internal",
		"internal/model", "internal/rabbitmq/amqpdefs", "internal/advice", "internal/server/httplimit", "internal/clock",
		"internal/jobs/identity", "internal/credential", "internal/server/basicauth", "internal/logapi",
	}},
	"admin/internal/jsonc":    {tests: testModules},
	"admin/internal/apierror": {imports: []string{".", "internal/backend", "internal/model"}, tests: testModules},
	"admin/internal/apijson": {imports: []string{
		".", "internal/model", "admin/internal/apierror", "admin/internal/jsonc",
	}, tests: testModules},
	"admin/internal/availability": {imports: []string{".", "internal/backend", "admin/internal/apierror"}},
	"admin/internal/definitions": {tests: testModules, imports: []string{
		"internal/rabbitmq/amqpargs", "internal/rabbitmq/amqpprop", "internal/errtext",
		".", "internal/route", "internal/rabbitmq/amqpnote", "admin/internal/apijson", "admin/internal/jsonc", "internal/rabbitmq/amqpdefs",
		"internal/server/users", "internal/credential",
		"internal/model", "internal/backend",
		"internal/rabbitmq/pcre",
	}},
	"admin/internal/refgen": {tests: testModules, imports: []string{"admin/internal/prometheus", "internal/cli", "internal/model"}},
	"admin/internal/prometheus": {tests: append(testModules, "remote"), imports: []string{
		".", "amqp", "engine", "admin/internal/availability", "internal/backend", "internal/server/httplimit",
	}},
	"remote": {below: true, tests: append([]string{
		"admin", "amqp", "durable", "flow", "remote", "storage", "internal/invariant",
	}, testModules...), imports: []string{
		".", "engine", "storage", "remote/internal", "internal/backend", "internal/model", "internal/topology", "internal/route",
		"internal/errtext",
		"internal/wire", "internal/chans", "internal/clock", "internal/guard", "internal/logging", "internal/payload", "internal/codec",
		"internal/credential", "internal/outbound", "internal/server/accept", "internal/rabbitmq/amqpprop", "internal/jobs/suspect",
		"internal/jobhealth", "internal/logapi",
	}},
	"amqp": {below: true, imports: []string{
		".", "amqp", "internal/clock", "internal/rabbitmq/amqpnote", "internal/credential", "internal/outbound", "internal/server/accept",
		"internal/rabbitmq/amqpdefs", "internal/rabbitmq/amqpargs", "internal/errtext",
		"engine", "internal/rabbitmq/amqpprop", "internal/chans",
		"internal/backend", "internal/model", // for the ack deadline of a delivery
		"internal/route", // for the variants of a binding
	}, tests: append([]string{"storage", "remote", "internal/rabbitmq/amqpprop", "internal/topology"}, testModules...)},
	"amqp/management": {tests: append(testModules, "storage"), imports: []string{
		".", "amqp", "engine", "internal/server/accept", "internal/rabbitmq/amqpnote", "internal/backend", "internal/clock",
		"internal/model", "internal/rabbitmq/pcre", "internal/server/users", "internal/server/httplimit", "internal/server/openfiles",
		"internal/errtext",
	}},

	// What serves only tests may import any package of the repository; see forTestsOnly for who may import it.
	"internal/test":          {below: true, imports: append([]string{"./..."}, testModules...), tests: linkedModules},
	"internal/test/sim":      {tests: testModules},                      // judges the state machine without sharing code with it
	"internal/test/crossvet": {imports: []string{"golang.org/x/tools"}}, // a module of its own

	"amqp/internal/differential": {tests: append([]string{".", "admin", "amqp", "internal/rabbitmq/amqpdefs"}, testModules...)},
	"amqp/internal/deploymenttest": {tests: append([]string{
		".", "admin", "amqp", "remote", "internal/rabbitmq/amqpnote", "internal/rabbitmq/amqpargs", "internal/server/deployment",
	}, testModules...)},

	// A module of its own: it needs database drivers and servers.
	"outbox/dbtest": {below: true, imports: []string{"outbox", "*"}, tests: []string{
		".", "storage", "remote", "boursetest", "durable", "flow", "internal/backend", "internal/jobs/stepcontext",
		"replicate", "replicate/replicatetest", "admin", "amqp", "amqp/management",
	}},

	// A module of its own: it needs RabbitMQ's Go client.
	"amqp/clienttest": {tests: []string{".", "amqp", "amqp/amqptest", "*"}},

	"internal/server/accept":     {tests: testModules, imports: []string{"internal/clock"}},
	"internal/advice":            {tests: testModules, imports: []string{"internal/logapi", "engine"}},
	"internal/rabbitmq/amqpnote": {},
	"internal/rabbitmq/amqpargs": {tests: testModules, imports: []string{".", "internal/rabbitmq/amqpnote", "internal/model"}},
	"internal/rabbitmq/pcre":     {imports: []string{matcherModule}, tests: testModules},
	"internal/rabbitmq/amqpprop": {},
	"internal/server/users":      {tests: testModules},
	"internal/rabbitmq/amqpdefs": {imports: []string{".", "internal/server/users", "internal/rabbitmq/amqpargs"}},
	"internal/server/deployment": {tests: testModules, imports: []string{
		".", "admin", "amqp", "remote", "storage", "internal/admit", "internal/rabbitmq/amqpdefs", "internal/backend", "internal/server/users",
		"internal/server/accept", "internal/server/httplimit", "internal/credential", "internal/jobhealth", "internal/model",
		"internal/offline/backupfile", "internal/offsite", "internal/server/basicauth",
	}},
	"internal/server/basicauth": {imports: []string{"internal/server/accept"}},
	"internal/server/httplimit": {tests: testModules, imports: []string{"internal/server/accept", "internal/clock"}},
	"internal/server/openfiles": {},
	"internal/bytesize":         {},
	"internal/credential":       {imports: []string{"storage"}, tests: testModules},
	"internal/cli": {tests: append(testModules, "durable"), imports: []string{
		"internal/diskhealth", "internal/offline/backupfile", "internal/offsite", "internal/errtext",
		".", "flow", "storage", "admin", "remote", "amqp", "internal/credential", "internal/server/accept", "internal/server/deployment",
		"engine", "internal/server/basicauth",
		"internal/advice", "internal/backend", "internal/server/httplimit", "internal/server/openfiles", "internal/bytesize", cliModule,
	}},
	"boursetest": {tests: append(testModules, "durable"), imports: []string{
		".", "flow", "internal/backend", "internal/clock", "internal/jobs/collect", "internal/jobs/pool",
	}},
	// This is a module of its own, with a browser.
	"admin/browsertest": {tests: []string{".", "engine", "flow", "durable", "admin", "remote", "amqp", "storage", "*"}},
	// This is a module of its own, with the routers for those tests.
	"admin/routertest": {imports: []string{".", "admin", "*"}},
	"examples": {below: true, imports: []string{".", "flow", "admin", "remote", "amqp", "replicate"},
		tests: append(testModules, "boursetest")},
	// Its test finds the commits in the writes of the log.
	"examples/saga": {imports: []string{".", "durable"}, tests: append(testModules, "storage", "internal/model")},

	"cmd":                {below: true, imports: []string{"internal/cli"}},
	"bench":              {below: true, imports: []string{".", "flow", "storage", "remote", "replicate", "bench"}},
	"otelbourse":         {imports: []string{".", "internal/backend", "internal/model", "*"}, tests: []string{"remote", "outbox"}},
	"watermillbourse":    {imports: []string{".", "*"}, tests: []string{"replicate"}},
	"s3bucket":           {imports: []string{".", "*"}},
	"s3bucket/cmd":       {below: true, imports: []string{"internal/cli", "s3bucket"}, tests: []string{".", "remote", "*"}},
	"examples/outbox":    {imports: []string{".", "outbox", "*"}}, // a module of its own: it needs a database
	"replicate/examples": {below: true, imports: []string{".", "engine", "admin", "remote", "replicate"}},
	"replicate/cmd": {below: true, tests: []string{"engine", "remote"}, imports: []string{
		".", "internal/chans", "internal/cli", "internal/direct", "replicate",
	}},
	// A module of its own: it needs the clients of the peers that we compare with.
	"bench/peers": {below: true, imports: []string{".", "admin", "durable", "flow", "outbox", "remote", "amqp", "replicate", "bench", "*"}},
	// The fault harness asks the backend whether its process has opened a shared directory itself, and who holds a message.
	"replicate/test/internal/faults": {below: true, imports: []string{
		".", "storage", "engine", "remote", "amqp", "replicate", "internal/backend", "internal/admit", "internal/test/flowtest", "flow",
		"durable", "internal/offsite", "internal/test/buckettest", "*", "internal/logapi", "internal/model",
	}},
	// Users' tests import it, so it brings no test library with it.
	"replicate/replicatetest":           {tests: testModules, imports: []string{".", "replicate"}},
	"replicate/test/internal/deploy":    {tests: []string{".", "remote", "replicate/test/internal/faults/world", "*"}},
	"replicate/test/internal/crashloop": {tests: []string{".", "remote", "storage", "replicate", "*"}},
	"replicate/test/internal/quiet":     {tests: []string{".", "remote", "amqp", "amqp/management", "replicate", "*"}},
	"replicate": {below: true, tests: []string{
		"admin", "amqp", "durable", "flow", "remote", "internal/outbound", "internal/advice", "internal/backend", "internal/embedded",
	}, imports: []string{
		".", "storage", "engine", "replicate", "internal/wire", "internal/invariant", "internal/logging", "internal/model",
		"internal/topology", "internal/machine",
		"internal/offline/export", "internal/offline/split", "internal/clock", "internal/credential", "internal/jobhealth",
		"internal/direct", "internal/server/accept",
		"internal/diskhealth", "internal/bytesize", "internal/guard", "internal/diskhealth/occupy", "internal/offline/backupfile", "*",
		"internal/logapi", "internal/chans",
	}},
}

// replicateLayers orders the packages under replicate/internal, from the bottom up. A package may import only those of earlier layers, and
// none may import package replicate itself, which creates and connects them.
var replicateLayers = [][]string{
	{"chansync", "crash", "flowcontrol", "hostport", "kube", "problems", "raftentry", "randid", "stdlog", "stopper", "timing"},
	{"shortage", "snapshotfile"},
	{"identity", "membership", "mtls", "placement", "raftlog", "rounds"},
	{"bodystore", "handover", "layout", "legacy", "peers"},
	{"datadir", "safety", "seam"},
	{"clustermap", "fsm"},
	{"features", "fencing", "rafthost"},
	{"transport"},
	{"discovery", "diskspace", "proxy"},
	{"compaction", "offline"},
	{"group"},
	{"health", "leaders", "transfer"},
	{"bootstrap", "members"},
	{"disruption", "rebalance"},
}
