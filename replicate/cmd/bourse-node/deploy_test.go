//go:build unix

package main

// Goal: the files in deploy/ and replicate.ConfigFromEnv use the variables of this program, and the commands for pods work. Method: as in
// main_test.go. replicate/test/internal/deploy runs those files, which needs root and Helm.

import (
	"io/fs"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
)

func variableOf(option string) string {
	return "BOURSE" + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
}

// variablesIn returns the variables of options.
func variablesIn(flags []cli.Flag) map[string]bool {
	all := map[string]bool{}
	for _, f := range flags {
		all[variableOf("-"+f.Name)] = true
	}
	return all
}

func TestDeployUsesKnownVariables(t *testing.T) {
	known, deploy, seen := variablesIn(serveCommand.Flags), os.DirFS("../../../deploy"), 0
	must(t, fs.WalkDir(deploy, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Name() == "bourse-node" { // the operator's guide builds it there
			return err
		}
		text, err := fs.ReadFile(deploy, path)
		for _, name := range regexp.MustCompile(`BOURSE_[A-Z_]+`).FindAllString(string(text), -1) {
			seen++
			if !known[name] && !known[name+"_FILE"] && name != "BOURSE_FOO_BAR" {
				t.Errorf("%s has the unknown variable %s", path, name)
			}
		}
		return err
	}))
	if seen == 0 {
		t.Error("deploy/ has no variables")
	}
}

func TestConfigFromEnvHasEveryOption(t *testing.T) {
	s := newSite(t, 0)
	must(t, os.WriteFile(s.path("value"), []byte("text\n"), 0o600))
	unset, want := variablesIn(clusterFlags), replicate.Config{Secret: "text", PreviousSecret: "old"}
	for field, option := range optionOf {
		if !strings.HasPrefix(option, "-") {
			continue
		}
		text, value := option, any(option)
		switch reflect.ValueOf(want).FieldByName(field).Interface().(type) {
		case int:
			text = "5"
			value = 5
		case bool:
			text = "true"
			value = true
		case int64:
			text = "1.5GiB"
			value = int64(3 << 29)
		case time.Duration:
			text = "2s"
			value = 2 * time.Second
		case []string:
			text = "a:1, b:2"
			value = []string{"a:1", "b:2"}
		}
		t.Setenv(variableOf(option), text)
		reflect.ValueOf(&want).Elem().FieldByName(field).Set(reflect.ValueOf(value))
		delete(unset, variableOf(option))
	}
	t.Setenv("BOURSE_SECRET", "the file wins")
	t.Setenv("BOURSE_SECRET_FILE", s.path("value"))
	t.Setenv("BOURSE_PREVIOUS_SECRET", "old")
	t.Setenv("BOURSE_ZONE_FILE", s.path("value"))
	delete(unset, "BOURSE_ZONE_FILE")
	want.Zone = "text"
	got, err := replicate.ConfigFromEnv()
	must(t, err)
	if !reflect.DeepEqual(got, want) || len(unset) > 0 { //nolint:govet // the errors that a Config can reach are in its nil seams
		t.Errorf("got %#v, want %#v; not tried: %v", got, want, unset)
	}

	t.Setenv("BOURSE_EXPECT", "three")
	t.Setenv("BOURSE_SECRET_FILE", s.path("a secret"))
	_, err = replicate.ConfigFromEnv()
	if err == nil || !regexp.MustCompile(`(?s)BOURSE_EXPECT is "three".*BOURSE_SECRET_FILE: no such file`).MatchString(err.Error()) {
		t.Errorf("got %v", err)
	}
}

func TestCommandsForPods(t *testing.T) {
	testenv.NotQuick(t)
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	s := newSite(t, 1)
	start(t, "bourse-node prepare-pod -zone= %s", s.dir).ends(2, "has no label .* zones.source")
	start(t, "bourse-node prepare-pod -zone= -node=m1 %s", s.dir).ends(2, "no pod of Kubernetes")
	start(t, "bourse-node prepare-pod %s", s.dir).ends(0, "has no zone")
	start(t, "bourse-node serve %s -listen off -http off -zone-file %s", s.options(0, 0, 1), s.path("zone")).ends(2, "-zone-file")
	start(t, "bourse-node prepare-pod -zone=west -node=m1 %s", s.dir).ends(0, "west")

	node := s.serve(s.options(0, 0, 1) + " -replicas 1 -zone-file " + s.path("zone"))
	node.shows("west")
	at := node.announced("web UI")
	start(t, "bourse-node prestop -statefulset web -at %s", at).ends(0, "(?s)taken for a restart.*safe to stop")
	node.signal(os.Interrupt).ends(0, "")
	start(t, "bourse-node prestop -wait 100h -at %s", at).ends(2, "no answer")

	for nodes, want := range map[int]int{1: 3, 2: 3, 3: 3, 4: 3, 5: 5, 6: 5, 7: 7} {
		if got := mostVoters(nodes); got != want {
			t.Errorf("%d nodes may want %d voters, not %d", nodes, want, got)
		}
	}
}
