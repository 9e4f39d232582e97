package deployment

// Goal: a file is accepted, reported or refused as the manual says, and each virtual host has a directory of its own. Method: tables.
// amqp/internal/deploymenttest has the tests with clients.

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/server/users"
	"github.com/boursemq/bourse/internal/test/admintest"
)

func read(text string, scope Scope) (*Config, error) {
	return Read(context.Background(), []byte(text), scope)
}

func TestUsers(t *testing.T) {
	// The hashes are of the salt "salt" and the password "s3cret".
	c, err := read(`{"users": [
		{"name": "old", "password_hash": "c2FsdHiXws1IseJiZ/Tm3drCA6Y=", "tags": "management, impersonator"},
		{"name": "new", "password_hash": "c2FsdC0DvDCjx7iBlNioz2E+K3sM5dB/XgODZUVoSooh6uR6", "tags": ["monitoring"],
			"limits": {"max-connections": 1}},
		{"name": "plain", "password": "s3cret", "pasword": ""},
		{"name": "plugin", "password_hash": "c2FsdC0DvDCjx7iBlNioz2E+K3sM5dB/XgODZUVoSooh6uR6", "hashing_algorithm": "bcrypt"},
		{"name": "certified", "password_hash": ""},
		{"name": "guest", "password": "s3cret"}
	], "permissions": [{"user": "gone", "configure": "", "write": "", "read": ""}],
	"topic_permissions": [{"user": "guest", "exchange": "x", "write": "a", "read": "a"}]}`, Scope{})
	require.NoError(t, err)
	for name, want := range map[string]bool{"old": true, "new": true, "plain": true, "plugin": false, "certified": false, "guest": false} {
		require.Equal(t, want, c.users.Login(t.Context(), name, "s3cret") != nil, name)
		require.Nil(t, c.users.Login(t.Context(), name, ""), name)
		require.Nil(t, c.users.Login(t.Context(), name, "s3cre"), name)
	}
	require.Equal(t, []users.Tag{users.Management, users.Impersonator}, c.users["old"].Tags)
	require.True(t, c.users["new"].MayMonitor())
	notes := strings.Join(c.notes, "\n")
	for _, want := range []string{`"old", password_hash: accepted, but MD5`, `"new", limits`, `"plain", password: accepted`, `pasword`,
		`"plugin", password_hash: left out`, `"guest": left out`, `permission "gone"`} {
		require.Contains(t, notes, want)
	}
	require.NotContains(t, notes, "s3cret")
}

func TestRefusedFiles(t *testing.T) {
	const ann = `"users": [{"name": "ann"}], `
	for want, lists := range map[string]string{
		"users[1].name":             `"users": [{"name": "ann"}, {"name": "ann"}]`,
		"users[0].password: is not": `"users": [{"name": "ann", "password": 53535353}]`,
		"is not base64":             `"users": [{"name": "ann", "password_hash": "53535353!"}]`,
		"does not fit":              `"users": [{"name": "ann", "password_hash": "53535353"}]`,
		"has both":                  `"users": [{"name": "ann", "password": "53535353", "password_hash": "53535353"}]`,
		"users[0].tags":             `"users": [{"name": "ann", "tags": [1]}]`,
		"permissions[0].read":       ann + `"permissions": [{"user": "ann", "configure": "", "write": ""}]`,
		`\\K is not supported`:      ann + `"permissions": [{"user": "ann", "configure": "^amq\\K.*", "write": "", "read": ""}]`,
		"vhosts[0].name":            `"vhosts": [{"name": ""}]`,
		"policies[0].apply-to":      `"policies": [{"name": "p", "pattern": "", "apply-to": "queue", "definition": {}}]`,
		"definition.overflow":       `"policies": [{"name": "p", "pattern": "", "definition": {"overflow": "block"}}]`,
	} {
		_, err := read("{"+lists+"}", Scope{})
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "53535353")
	}
}

// The exports have streams, plugins, limits and federation, and each has a topic permission.
func TestRealExports(t *testing.T) {
	names, err := filepath.Glob("../../../admin/internal/definitions/testdata/rabbitmq/*/[mr]*.json")
	require.NoError(t, err)
	require.Len(t, names, 4)
	for _, name := range names {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		_, err = read(string(text), Scope{})
		require.ErrorContains(t, err, "or remove its bindings")
		text = admintest.WithoutLostRoutes(t, text)
		if strings.HasSuffix(name, "rabbitmqctl.json") { // it lacks the internal exchange
			const inner = `"exchanges":[{"name":"inner","vhost":"shop","type":"fanout","internal":true},`
			text = []byte(strings.Replace(string(text), `"exchanges":[`, inner, 1))
		}
		_, err = read(string(text), Scope{})
		require.ErrorContains(t, err, "topic_permissions[0]")
		c, err := read(strings.Replace(string(text), `"^order"`, `".*"`, 1), Scope{})
		require.NoError(t, err, name)
		require.Equal(t, []string{"/", "empty", "shop"}, c.names())
		notes := strings.Join(c.notes, "\n")
		for _, want := range []string{`queue "events": left out`, `exchange "lottery": left out`, "federation", "-limits", "-mode"} {
			require.Contains(t, notes, want, name)
		}
		require.NotContains(t, notes, "not-in-the-result")
	}
}

func TestVHostOfACluster(t *testing.T) {
	const text = `{"vhosts": [{"name": "/"}, {"name": "shop"}, {"name": "hr"}], "queues": [{"name": "q", "vhost": "shop"} %s]}`
	one, two := fmt.Sprintf(text, `, {"name": "q", "vhost": "unlisted"}`), fmt.Sprintf(text, `, {"name": "q", "vhost": "hr"}`)
	c, err := read(one, Scope{Cluster: true})
	require.NoError(t, err)
	require.Equal(t, []string{"shop"}, c.names())
	require.Contains(t, c.notes[0], `vhost "unlisted": left out`)
	_, err = read(two, Scope{Cluster: true})
	require.ErrorContains(t, err, `["hr" "shop"]; choose one with -vhost`)
	c, err = read(two, Scope{Cluster: true, VHost: "hr"})
	require.NoError(t, err)
	require.Equal(t, []string{"hr"}, c.names())
	require.Contains(t, c.notes[len(c.notes)-1], `vhosts ["shop"]: left out`)
	_, err = read(two, Scope{VHost: "Shop"})
	require.ErrorContains(t, err, `no virtual host "Shop"`)
}

// These names are stored, so they must never change.
func TestDirNames(t *testing.T) {
	for vhost, want := range map[string]string{
		"shop": "shop", "Shop": "~53hop", "a/b": "a~2Fb", "..": "~2E~2E", "~53hop": "~7E53hop", "é": "~C3~A9", "nul": "~6Eul",
		strings.Repeat("x", 255): strings.Repeat("x", 66) + "~~d22609da3ae3956ca4877056a8e580ee",
	} {
		require.Equal(t, want, dirName(vhost))
		require.Regexp(t, validDirName, want)
	}
}

func TestUnfinishedDirectoryIsNoVirtualHost(t *testing.T) {
	dir := t.TempDir()
	for _, file := range []string{"unfinished/LOCK", "corrupt/LOCK", "corrupt/0000000000000001.log"} {
		path := filepath.Join(dir, vhostsDir, file)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, nil, 0o600))
	}
	found, err := Directories(dir)
	require.NoError(t, err)
	require.Equal(t, []Directory{{VHost: "corrupt", Path: DirOf(dir, "corrupt")}}, found)
}
