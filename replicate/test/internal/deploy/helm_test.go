//go:build linux && long

package deploy

import (
	"bytes"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
)

const (
	release   = "bourse"
	namespace = "shop"
)

// installed is one revision of the release.
type installed struct {
	values   []string
	manifest string
}

// helm is helm upgrade --install --reuse-values, with a flag --set for each of the values. Helm only renders the chart, and reads the
// stand-in's API for the function lookup.
func (k *kubernetes) helm(values ...string) {
	next, refusal := k.render(values)
	expect(refusal == "", "helm fails: %s", refusal)
	k.deploy(next)
}

// helmRefuses requires that an upgrade fails for a reason.
func (k *kubernetes) helmRefuses(reason string, values ...string) {
	_, refusal := k.render(values)
	expect(strings.Contains(refusal, reason), "helm does not refuse the upgrade with %q: %s", reason, refusal)
}

// rollback is helm rollback, which applies the stored objects of the revision so many steps back, and renders nothing.
func (k *kubernetes) rollback(steps int) {
	k.say("helm rollback, by %d", steps)
	k.deploy(k.history[len(k.history)-1-steps])
}

func (k *kubernetes) deploy(next installed) {
	k.values = next.values
	k.history = append(k.history, next)
	k.apply(parseManifest(next.manifest))
}

func (k *kubernetes) render(values []string) (next installed, refusal string) {
	k.say("helm %s", strings.Join(values, " "))
	next.values = slices.Clone(k.values)
	for _, value := range values {
		if !strings.HasPrefix(value, "--") {
			value = "--set=" + value
		}
		next.values = append(next.values, value)
	}
	args := []string{"template", release, *chartDir, "--namespace", namespace, "--kubeconfig", k.api.kubeconfig, "--dry-run=server",
		"--disable-openapi-validation", "--take-ownership"}
	if len(k.released) > 0 {
		args = append(args, "--is-upgrade")
	} else {
		run(*helmProgram, slices.Concat([]string{"lint", "--strict", *chartDir}, next.values)...)
	}
	var errs strings.Builder
	cmd := exec.Command(*helmProgram, slices.Concat(args, next.values)...)
	cmd.Stderr = &errs
	manifest, err := cmd.Output()
	if err != nil {
		return next, fmt.Sprint(err, ": ", errs.String())
	}
	next.manifest = string(manifest)
	return next, ""
}

// apply replaces the objects of the release. Without objects it is helm uninstall.
func (k *kubernetes) apply(objects []*object) {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := maps.Clone(k.objects)
	for _, key := range k.released {
		if o := k.objects[key]; o != nil && o.Metadata.Annotations["helm.sh/resource-policy"] != "keep" {
			delete(k.objects, key)
		}
	}
	k.released = nil
	k.set = nil
	k.orphaned = false
	for _, o := range objects {
		expect(o.Metadata.Namespace == namespace || strings.HasPrefix(o.Kind, "Cluster"), "%s is in another namespace", o.key())
		k.objects[o.key()] = o
		k.released = append(k.released, o.key())
		k.admitLocked(o, before[o.key()])
	}
}

// admitLocked validates an object as the API server would. former may be nil.
func (k *kubernetes) admitLocked(o, former *object) {
	switch o.Kind {
	case "Secret":
		expect(former == nil || !former.Immutable || maps.EqualFunc(o.Data, former.Data, bytes.Equal), "%s is immutable", o.key())
	case "Service":
		k.admitServiceLocked(o)
	case "PersistentVolumeClaim":
		k.claimLocked(o.Metadata.Name, decode[claimSpec](o.Spec))
	case "StatefulSet":
		set := decode[statefulSetSpec](o.Spec)
		expect(set.PodManagementPolicy == "Parallel", "the test plays only the policy Parallel")
		onDelete := set.UpdateStrategy.Type == "OnDelete"
		expect(onDelete || bytes.Contains(o.Spec, []byte(`"partition"`)), "server-side apply could not change this strategy to OnDelete")
		expect(set.Selector.MatchLabels.selects(set.Template.Metadata.Labels), "the StatefulSet does not select its pods")
		expect(former == nil || set.immutable() == decode[statefulSetSpec](former.Spec).immutable(), "%s is immutable", o.key())
		k.set = &set
	case "PodDisruptionBudget":
		decode[budgetSpec](o.Spec)
	case "CronJob":
		decode[cronJobSpec](o.Spec)
	}
}

// immutable returns the fields that no update may change.
func (s statefulSetSpec) immutable() string {
	return string(encode([]any{s.Selector, s.ServiceName, s.PodManagementPolicy, s.VolumeClaimTemplates}))
}

// ofKindLocked returns objects in the order of their names.
func (k *kubernetes) ofKindLocked(kind string) (all []*object) {
	for _, key := range slices.Sorted(maps.Keys(k.objects)) {
		if k.objects[key].Kind == kind {
			all = append(all, k.objects[key])
		}
	}
	return all
}
