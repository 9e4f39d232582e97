//go:build linux && long

package deploy

import (
	"os/exec"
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
		"amqp.enabled=true":                   "amqp.plaintext",
		"amqp.enabled=true,amqp.tlsSecret=a":  "for its users",
		"amqp.management=true":                "needs amqp.enabled",
		"app.command={a}":                     "need app.image",
		"metrics.rules=alerts.yml":            "--set-file",
		"restore.action=recover":              "needs a restore.id",
		"restore.id=a,restore.action=import":  "needs restore.claim",
		"restore.id=a,restore.action=restore": "needs restore.claim",

		"restore.id=a,restore.action=recover,restore.pod=3":         "size of the new cluster",
		"restore.id=a,restore.action=recover,restore.survivors={0}": "without restore.pod",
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
