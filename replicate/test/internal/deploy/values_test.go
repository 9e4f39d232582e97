//go:build linux && long

package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// render is helm template without a cluster.
func render(t *testing.T, flags ...string) (string, error) {
	cmd := exec.Command(*helmProgram, slices.Concat([]string{"template", release, *chartDir, "--set=image.repository=x"}, flags)...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func TestRefusedValues(t *testing.T) {
	needTools(t)
	for values, reason := range map[string]string{
		"image.repository=":                   "no image is published",
		"replica=5":                           "replica",
		"nameOverride=my.shop":                "release name",
		"replicas=2,voters=1":                 "at least 3",
		"voters=1":                            "at least 3",
		"voters=4":                            "voters",
		"voters=5":                            "change both",
		"amqp.enabled=true":                   "amqp.insecure",
		"ui.expose=true":                      "ui.insecure",
		"amqp.enabled=true,amqp.tlsSecret=a":  "for its users",
		"amqp.management=true":                "needs amqp.enabled",
		"app.command={a}":                     "need app.image",
		"metrics.rules=alerts.yml":            "--set-file",
		"restore.action=recover":              "needs a restore.id",
		"restore.id=a,restore.action=import":  "needs restore.claim",
		"restore.id=a,restore.action=restore": "needs restore.claim",

		"restore.id=a,restore.action=recover,restore.pod=3":         "size of the new cluster",
		"restore.id=a,restore.action=recover,restore.survivors={0}": "without restore.pod",

		"amqp.enabled=true,amqp.plaintext=true":         "amqp.insecure",
		"restore.id=a,restore.undo=a":                   "clear restore.id",
		"serviceAccount.create=false":                   "needs serviceAccount.name",
		"sidecars[0].name=node,sidecars[0].image=a":     "already has a container",
		"updateStrategy.rollingUpdate.maxUnavailable=2": "must be 1",

		"updateStrategy.type=OnDelete,updateStrategy.rollingUpdate.partition=1":           "has no partition",
		"serviceAccount.create=false,serviceAccount.name=a,serviceAccountAnnotations.a=b": "annotate an existing account",
	} {
		output, err := render(t, "--set="+values)
		require.Error(t, err, values)
		require.Contains(t, output, reason, values)
	}
	output, err := render(t, "--is-upgrade")
	require.Error(t, err)
	require.Contains(t, output, "would split the cluster")
}

// TestPassedValues covers the values that no scenario plays.
func TestPassedValues(t *testing.T) {
	needTools(t)
	values := []string{
		"imagePullSecrets[0].name", "nodeSelector.a", "tolerations[0].key", "priorityClassName", "podLabels.a", "podAnnotations.a",
		"serviceAccountAnnotations.a", "service.annotations.a", "metrics.labels.a", "storage.className", "backup.className",
		"envFrom[0].secretRef.name", "volumes[0].name", "volumeMounts[0].name", "app.args[0]", "app.image",
		"serviceAccount.name", "affinity.podAffinity.a", "livenessProbe.httpGet.path",
	}
	flags := []string{"--set=backup.enabled=true,metrics.serviceMonitor=true,zones.source=none,onePodPerHost=false"}
	for _, value := range values {
		flags = append(flags, "--set="+value+"=value-of-"+value)
	}
	output, err := render(t, flags...)
	require.NoError(t, err, output)
	for _, value := range values {
		require.Contains(t, output, "value-of-"+value)
	}
	for _, absent := range []string{"zone=", "ZONE_FILE", "ClusterRole", "podAntiAffinity"} {
		require.False(t, strings.Contains(output, absent), absent)
	}
}

// TestMergedValues covers the values that are combined with what the chart sets.
func TestMergedValues(t *testing.T) {
	needTools(t)
	output, err := render(t, "--set=backup.enabled=true,env[0].name=BOURSE_SECRET,env[0].value=own",
		"--set=affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack",
		"--set=livenessProbe.exec.command={a},startupProbe.tcpSocket.port=1,readinessProbe.grpc.port=1")
	require.NoError(t, err, output)
	require.Contains(t, output, "topologyKey: rack")
	require.Contains(t, output, "topologyKey: "+hostLabel)
	require.NotContains(t, output, "httpGet", "a probe has one handler")
	require.Equal(t, 2, strings.Count(output, "BOURSE_SECRET"), "once for the node, and once for the backup")
	require.NotContains(t, output, `"key":"secret"`)

	output, err = render(t, "--set=enabled=false,image.repository=,backup.enabled=true,metrics.serviceMonitor=true")
	require.NoError(t, err, output)
	require.Empty(t, parseManifest(output))
}

// TestUpgradeOfTheChart requires that the chart alone changes no immutable field and restarts no pod. With --reuse-values, Helm renders the
// new templates with the old values.yaml.
func TestUpgradeOfTheChart(t *testing.T) {
	needTools(t)
	require.NotEmpty(t, *previous, "it needs -previous")
	old, reused := t.TempDir(), filepath.Join(t.TempDir(), "bourse")
	run("sh", "-ec", `git -C "$0" archive "$1:deploy/helm/bourse" | tar -x -C "$2"`, repository, *previous, old)
	require.NoError(t, os.CopyFS(reused, os.DirFS(*chartDir)))
	run("cp", filepath.Join(old, "values.yaml"), reused)
	objectsOf := func(chart string) map[string]any {
		all := map[string]any{}
		values := "--set=image.repository=x,image.tag=a,secret.existing=own,backup.enabled=true,env[0].name=A,env[0].value=b"
		for _, o := range parseManifest(run(*helmProgram, "template", release, chart, values)) {
			all[o.key()] = o
			if o.Kind == "StatefulSet" {
				set := decode[statefulSetSpec](o.Spec)
				all[o.key()] = []string{set.immutable(), string(encode(set.Template))}
			}
		}
		return all
	}
	want := objectsOf(old)
	require.Equal(t, want, objectsOf(*chartDir))
	require.Equal(t, want, objectsOf(reused))
}
