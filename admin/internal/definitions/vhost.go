package definitions

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse/admin/internal/jsonc"
)

// hostLabels are the keys at the top of a file of one virtual host that describe that host.
var hostLabels = []string{"description", "metadata"}

// chooseHost returns the virtual host to read, and how many queues, exchanges and bindings each one has.
func (f *File) chooseHost(want string) (string, map[string]int, error) {
	sizes, filled := map[string]int{}, []string(nil)
	for t := range f.entries("vhosts") {
		sizes[t.required("name")] = 0
	}
	for t := range f.entries("exchanges", "queues", "bindings") {
		if host := cmp.Or(t.text("vhost"), f.host); host != "" && !strings.HasPrefix(t.text("name"), serverExchangePrefix) {
			sizes[host]++
			if sizes[host] == 1 {
				filled = append(filled, host)
			}
		}
	}
	if len(filled) == 0 { // A single-host file names its host only in these lists, if at all.
		for t := range f.entries("policies", "parameters") {
			if host := t.text("vhost"); host != "" {
				sizes[host] = 0
			}
		}
		filled = slices.Collect(maps.Keys(sizes))
	}
	list := func(names []string) string {
		slices.Sort(names)
		if len(names) > 20 {
			return fmt.Sprintf("%.255q and %d more", names[:20], len(names)-20)
		}
		return fmt.Sprintf("%.255q", names)
	}
	_, known := sizes[want]
	switch {
	case want != "" && !known && len(sizes) > 0:
		return "", nil, invalid("vhost", "is %.255q, but the file has %s", want, list(slices.Collect(maps.Keys(sizes))))
	case want == "" && len(filled) > 1:
		return "", nil, invalid("vhost", "is not given, and the file has several: choose one of %s", list(filled))
	case want == "" && len(filled) == 1:
		want = filled[0]
	}
	return cmp.Or(want, f.host, "/"), sizes, nil
}

// inHost yields the entries of a list that belong to the virtual host.
func (c *importer) inHost(list string) iter.Seq[table] {
	return func(yield func(table) bool) {
		for t := range c.entries(list) {
			if cmp.Or(t.text("vhost"), c.vhost) == c.vhost && !yield(t) {
				return
			}
		}
	}
}

// readHost reads the default queue type of the virtual host, and lists its other settings. RabbitMQ writes the type into the metadata
// of the host, and in some versions also beside the metadata.
func (c *importer) readHost() {
	settings := map[string]jsonc.Value{}
	read := func(fields map[string]jsonc.Value) {
		const key = "default_queue_type"
		beside, within := fields[key].Text(), fields["metadata"].Get(key).Text()
		isSet := func(name string) bool { return name != "" && name != "undefined" }
		if isSet(beside) && isSet(within) && shortQueueType(beside) != shortQueueType(within) {
			c.omit("vhost", c.vhost, key, "left out: it is %.40q, but the metadata have %.40q, which counts", beside, within)
		}
		maps.Copy(settings, fields)
		if metadata := fields["metadata"]; metadata.Kind() == jsonc.Object {
			delete(settings, "metadata")
			for key, v := range metadata.Members() {
				if !v.Empty() && v.Text() != "undefined" {
					settings[key] = v
				}
			}
		}
	}
	read(map[string]jsonc.Value{"description": c.top.values["description"], "metadata": c.top.values["metadata"]})
	for t := range c.entries("vhosts") {
		if t.text("name") == c.vhost && len(settings) <= jsonLimits.ObjectKeys { // A file may repeat the host without limit.
			read(t.values)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		switch v := settings[key]; {
		case key == "name", v.Empty(), string(v) == "false", v.Text() == "undefined", v.Text() == "Default virtual host":
		case key == "default_queue_type" && slices.Contains([]string{"classic", "quorum", "stream"}, shortQueueType(v.Text())):
			c.defaultType = shortQueueType(v.Text())
		case key == "default_queue_type":
			c.omit("vhost", c.vhost, key, "left out: it is not classic, quorum or stream; queues without a type are read as classic")
		case key == "limits":
			c.omit("vhost", c.vhost, key, "left out: limits are in Options, such as MaxQueues")
		default:
			c.omit("vhost", c.vhost, settingName(key), "left out: bourse has no such setting")
		}
	}
}

// reportOtherHosts reports the virtual hosts that are not imported, including those that only a policy or a permission names.
func (c *importer) reportOtherHosts(sizes map[string]int) {
	for t := range c.entries("exchanges", "policies", "parameters", "permissions", "topic_permissions") {
		if host := t.text("vhost"); host != "" && sizes[host] == 0 {
			sizes[host] = 0
		}
	}
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		if name != c.vhost {
			c.omit("vhost", name, "", "left out with its queues, exchanges and bindings (%d): a broker is one virtual host", sizes[name])
		}
	}
}
