package definitions

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/internal/rabbitmq/pcre"
	"github.com/boursemq/bourse/internal/server/users"
)

// matchAll lists the usual patterns that match every name.
var matchAll = []string{".*", "^.*", ".*$", "^.*$", ".+", "^.+", "^.+$", "^", "."}

// readUsers adds the users to a file, with their permissions in its virtual hosts. Without guest it leaves that user out.
func (f *File) readUsers(file *amqpdefs.File, guest bool) {
	c := f.newImporter("", true, targetBroker{})
	all := users.List{}
	file.UserNames = map[string]bool{}
	for t := range f.entries("users") {
		name := t.required("name")
		file.UserNames[name] = true
		switch {
		case name == "":
			t.fail("name", "a name")
		case all[name] != nil:
			t.fail("name", "a name that no earlier user has")
		case name == users.Guest && !guest:
			c.omit("user", name, "", "left out with its permissions: anybody knows its password; give its clients another user, or "+
				"pass -amqp-guest")
		default:
			c.unknownFields("user", name, t, "name", "password", "password_hash", "hashing_algorithm", "tags", "limits")
			password, hasPassword := c.password(t)
			all[name] = &users.User{
				Name: name, Password: password, HasPassword: hasPassword, Tags: tagsOf(t), Permissions: map[string]users.Permissions{},
			}
			if !t.values["limits"].Empty() {
				c.omit("user", name, "limits", "left out: only the server has a limit on connections")
			}
		}
	}
	listsGuest := file.UserNames[users.Guest]
	if guest && !listsGuest {
		c.omit("user", users.Guest, "", "is not in the file, so -amqp-guest has no effect")
	}
	patterns := map[string]users.Pattern{}
	for t := range f.entries("permissions") {
		name, host := t.required("user"), f.hostOf(t)
		file.UserNames[name] = true
		_, repeated := all[name].In(host)
		switch {
		case name == users.Guest && listsGuest && !guest, file.VHosts[host] == nil: // both are reported
		case all[name] == nil:
			c.omit("permission", name, "", "left out in vhost %.255q: the file has no such user", host)
		case repeated:
			t.fail("user", "a user who has no earlier permissions in this virtual host")
		default:
			c.unknownFields("permission", name, t, "user", "vhost", "configure", "write", "read")
			all[name].Permissions[host] = users.Permissions{
				Configure: c.permission(t, "configure", patterns), Write: c.permission(t, "write", patterns),
				Read: c.permission(t, "read", patterns),
			}
		}
	}
	f.refuseTopicPermissions(all)
	file.Users = all
}

// password also reports whether the user has one, which may be of an unknown algorithm.
func (c *importer) password(t table) (_ users.Password, has bool) {
	name := t.text("name")
	for _, key := range []string{"password", "password_hash"} {
		if t.has(key) && t.values[key].Kind() != jsonc.String { // table.fail would quote the value
			c.err = cmp.Or(c.err, invalid(t.path+"."+key, "is not a string"))
		}
	}
	plain, hash := t.values["password"].Text(), t.values["password_hash"].Text()
	if plain != "" {
		if hash != "" {
			c.err = cmp.Or(c.err, invalid(t.path, "has both password and password_hash; remove one"))
		}
		c.omit("user", name, "password", "accepted, but whoever reads the file can log in; prefer password_hash")
		return users.NewPassword(plain), true
	}
	p, err := users.ParseHash(hash, users.Algorithm(t.text("hashing_algorithm")))
	switch {
	case errors.Is(err, users.ErrUnknownAlgorithm):
		c.omit("user", name, "password_hash", "left out, so no password is accepted: the algorithm is not SHA-256, SHA-512, PBKDF2 or MD5")
		return p, true
	case err != nil:
		c.err = cmp.Or(c.err, invalid(t.path+".password_hash", "%v", err))
	case p.Algorithm == users.MD5:
		c.omit("user", name, "password_hash", "accepted, but MD5 is easy to crack; set a new password")
	}
	return p, p.Algorithm != ""
}

// tagsOf reads a list of tags, or the string with commas that RabbitMQ wrote before 3.9.
func tagsOf(t table) (tags []users.Tag) {
	v := t.values["tags"]
	text := v.Text()
	if t.has("tags") && v.Kind() != jsonc.String && v.Kind() != jsonc.List {
		t.fail("tags", "a list or a string")
	}
	for tag := range strings.SplitSeq(text, ",") {
		tags = append(tags, users.Tag(strings.TrimSpace(tag)))
	}
	for entry := range v.Entries() {
		if entry.Kind() != jsonc.String {
			t.fail("tags", "a list of strings")
		}
		tags = append(tags, users.Tag(entry.Text()))
	}
	return slices.DeleteFunc(tags, func(tag users.Tag) bool { return tag == "" })
}

// permission compiles a pattern, unless compiled has it. RabbitMQ searches it anywhere in a name, and takes the empty one for "^$".
func (c *importer) permission(t table, key string, compiled map[string]users.Pattern) users.Pattern {
	text := t.required(key)
	if p, ok := compiled[text]; ok || text == "" || c.err != nil {
		return p
	}
	p := users.Pattern{All: slices.Contains(matchAll, text)}
	var err error
	p.Match, err = pcre.Options{MaxSize: maxPolicySize, Verbatim: true}.Compile(text, &c.policySize)
	if err != nil {
		c.err = invalid(t.path+"."+key, "of user %.255q cannot be matched, so rewrite it: %.300q", t.text("user"), err.Error())
	}
	compiled[text] = p
	return p
}

// refuseTopicPermissions fails for a topic permission that restricts a user, since ignoring it would grant too much.
func (f *File) refuseTopicPermissions(all users.List) {
	unrestricted := func(pattern string) bool { // a routing key may be empty
		return slices.Contains(matchAll, pattern) && (strings.Contains(pattern, "*") || pattern == "^")
	}
	for t := range f.entries("topic_permissions") {
		name := t.required("user")
		_, connects := all[name].In(f.hostOf(t))
		if connects && !(unrestricted(t.text("write")) && unrestricted(t.text("read"))) {
			f.err = cmp.Or(f.err, invalid(t.path, "restricts the routing keys of user %.255q, which bourse cannot do; remove the entry if "+
				"the user may use all keys of exchange %.255q, or else take the exchange out of the user's permissions", name,
				t.text("exchange")))
		}
	}
}
