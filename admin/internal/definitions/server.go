package definitions

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

// hostLists are the lists whose entries belong to a virtual host.
var hostLists = []string{"exchanges", "queues", "bindings", "policies", "parameters"}

// ReadForServer implements amqpdefs.Parse. Unlike an import, it reads all virtual hosts and the users, and leaves the conversion of
// arguments to the AMQP listener.
func ReadForServer(text []byte, guest bool) (*amqpdefs.File, error) {
	f, err := Parse(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	hosts := f.splitByHost()
	if len(hosts) > amqpdefs.MaxVHosts {
		return nil, invalid("vhosts", "are %d, the limit is %d", len(hosts), amqpdefs.MaxVHosts)
	}
	file := &amqpdefs.File{VHosts: map[string]*amqpdefs.VHost{}}
	policySize := 0
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		f.only = hosts[name]
		c := f.newImporter(name, true, targetBroker{})
		c.policySize = policySize
		file.VHosts[name] = c.readForServer()
		policySize = c.policySize
	}
	f.only = nil
	f.readUsers(file, guest)
	f.reportServerWide()
	if f.err != nil {
		return nil, f.err
	}
	for _, o := range f.omissions.all() {
		file.Notes = append(file.Notes, o.String())
	}
	return file, nil
}

// hostOf returns the virtual host of an entry.
func (f *File) hostOf(t table) string { return cmp.Or(t.text("vhost"), f.host, amqpdefs.DefaultVHost) }

// splitByHost returns, for each virtual host, the indexes of its entries in each list. If the file lists its virtual hosts, no others
// exist: removing one from that list must not leave it in service.
func (f *File) splitByHost() map[string]map[string][]int {
	hosts := map[string]map[string][]int{amqpdefs.DefaultVHost: {}}
	add := func(t table, key, name string) {
		if name == "" || len(name) > bourse.MaxNameBytes {
			t.fail(key, "a name of 1 to 255 bytes")
		}
		if hosts[name] == nil {
			hosts[name] = map[string][]int{}
		}
	}
	for i, entry := range f.lists["vhosts"] {
		t := f.table(entryPath("vhosts", i), entry)
		name := t.required("name")
		add(t, "name", name)
		hosts[name]["vhosts"] = append(hosts[name]["vhosts"], i)
	}
	if f.host != "" {
		add(f.top, "original_vhost_name", f.host)
	}
	unlisted := map[string]int{}
	for _, list := range append([]string{"permissions"}, hostLists...) {
		for i, entry := range f.lists[list] {
			t := f.table(entryPath(list, i), entry)
			name := f.hostOf(t)
			if hosts[name] == nil && len(f.lists["vhosts"]) > 0 {
				unlisted[name]++
				continue
			}
			add(t, "vhost", name)
			hosts[name][list] = append(hosts[name][list], i)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unlisted)) {
		f.omissions.omit("vhost", name, "", "left out with its %d entries: it is not in the list vhosts", unlisted[name])
	}
	return hosts
}

// readForServer reads the virtual host of c.
func (c *importer) readForServer() *amqpdefs.VHost {
	c.forServer = true
	all := c.omissionList
	c.omissionList = &omissionList{limit: max(1, all.limit-all.bytes)}
	c.err = cmp.Or(c.err, c.checkSizes())
	c.readHost()
	c.readPolicies()
	v := &amqpdefs.VHost{Name: c.vhost, DefaultQueueType: c.defaultType, TwoPriorities: c.before(4, 3), Policies: c.serverPolicies()}
	if c.defaultType == "stream" {
		c.omit("vhost", c.vhost, "default_queue_type", "there are no streams, so clients must name the type of each durable queue")
	}
	for t := range c.inHost("exchanges") {
		if c.accepts(t, c.exchange, func() int { return len(c.exchanges) }) {
			v.Exchanges = append(v.Exchanges, c.serverExchange(t))
		}
	}
	for t := range c.inHost("queues") {
		if c.accepts(t, c.queue, func() int { return len(c.queues) }) {
			v.Queues = append(v.Queues, c.serverQueue(t))
		}
	}
	for t := range c.inHost("bindings") {
		c.binding(t)
	}
	c.refuseMissingEnds()
	c.factorWeights()
	c.followReferences()
	v.Bindings = c.bindings
	c.reportParameters()
	for _, o := range c.all() {
		if o.Kind != "vhost" {
			o.Kind = "vhost " + strconv.Quote(c.vhost) + ", " + o.Kind
		}
		all.omit(o.Kind, o.Name, o.Setting, "%s", o.Reason)
	}
	return v
}

// accepts runs the import of an entry for its validation, and reports whether that has added to count. It keeps only the omissions of the
// whole entry and of its policy, since the others describe a conversion that a server does not use.
func (c *importer) accepts(t table, convert func(table), count func() int) bool {
	kept := c.omissionList
	c.omissionList = &omissionList{}
	before := count()
	convert(t)
	for _, o := range c.listed {
		if o.Setting == "" && o.Kind != "server exchange" || o.Setting == "policy" {
			kept.omit(o.Kind, o.Name, o.Setting, "%s", o.Reason)
		}
	}
	c.omissionList = kept
	return count() > before
}

func (c *importer) serverExchange(t table) amqpdefs.Exchange {
	name := t.text("name")
	c.unknownFields("exchange", name, t, "name", "vhost", "type", "durable", "auto_delete", "internal", "arguments")
	return amqpdefs.Exchange{
		Name: name, Type: t.text("type"), Durable: t.flag("durable", true), AutoDelete: t.flag("auto_delete", false),
		Internal: t.flag("internal", false), Arguments: argumentsOf(t.table("arguments")),
	}
}

func (c *importer) serverQueue(t table) amqpdefs.Queue {
	name, arguments := t.text("name"), t.table("arguments")
	c.unknownFields("queue", name, t, "name", "vhost", "type", "durable", "auto_delete", "exclusive", "arguments")
	q := amqpdefs.Queue{
		Name: name, Type: c.queueType(t, arguments), Durable: t.flag("durable", true), AutoDelete: t.flag("auto_delete", false),
		Arguments: argumentsOf(arguments),
	}
	q.Arguments["x-queue-type"] = json.RawMessage(strconv.Quote(q.Type))
	if arguments.has("x-single-active-consumer") { // a file may have it as a string
		q.Arguments["x-single-active-consumer"] = strconv.AppendBool(nil, arguments.flag("x-single-active-consumer", false))
	}
	return q
}

// argumentsOf returns the arguments that are not null. A list or a table becomes null, since only their names are of use.
func argumentsOf(t table) amqpdefs.Arguments {
	all := amqpdefs.Arguments{}
	for key, v := range t.values {
		if len(key) > bourse.MaxNameBytes {
			t.file.err = cmp.Or(t.file.err, invalid(t.path, "has a key of more than %d bytes", bourse.MaxNameBytes))
		}
		switch v.Kind() {
		case jsonc.Null:
		case jsonc.List, jsonc.Object:
			all[key] = json.RawMessage("null")
		case jsonc.String:
			all[key], _ = json.Marshal(v.Text()) // Marshal cannot fail for a string.
		case jsonc.Bool, jsonc.Number:
			all[key] = json.RawMessage(bytes.Clone(v))
		}
	}
	return all
}

// reportServerWide reports what belongs to no virtual host, and is not a user. Every export has the name and the ID of its cluster, which
// are only labels.
func (f *File) reportServerWide() {
	for t := range f.entries("global_parameters") {
		name := t.text("name")
		if !strings.HasPrefix(name, "cluster_") && name != "internal_cluster_id" && name != "imported_definition_hash_value" {
			f.omissions.omit("global parameter", name, "", "left out: bourse has no such setting")
		}
	}
	f.reportSections()
}
