//go:build linux && long

package deploy

import (
	"bytes"
	"maps"
	"slices"
	"strings"
)

const (
	release   = "bourse"
	namespace = "shop"
)

// helm is helm upgrade --install --reuse-values, with a flag --set for each of the values. Helm only renders the chart, and reads the
// stand-in's API for the function lookup.
func (k *kubernetes) helm(values ...string) {
	k.say("helm %s", strings.Join(values, " "))
	for _, value := range values {
		if !strings.HasPrefix(value, "--") {
			value = "--set=" + value
		}
		k.values = append(k.values, value)
	}
	args := []string{"template", release, *chartDir, "--namespace", namespace, "--kubeconfig", k.api.kubeconfig, "--dry-run=server",
		"--disable-openapi-validation", "--take-ownership"}
	if len(k.released) > 0 {
		args = append(args, "--is-upgrade")
	} else {
		run(*helmProgram, slices.Concat([]string{"lint", "--strict", *chartDir}, k.values)...)
	}
	k.apply(parseManifest(run(*helmProgram, slices.Concat(args, k.values)...)))
}

// apply replaces the objects of the release. Without objects it is helm uninstall.
func (k *kubernetes) apply(objects []*object) {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := maps.Clone(k.objects)
	for _, key := range k.released {
		if k.objects[key].Metadata.Annotations["helm.sh/resource-policy"] != "keep" {
			delete(k.objects, key)
		}
	}
	k.released = nil
	k.set = nil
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
		expect(set.Selector.MatchLabels.selects(set.Template.Metadata.Labels), "the StatefulSet does not select its pods")
		fixed := func(s statefulSetSpec) []byte {
			return encode([]any{s.Selector, s.ServiceName, s.VolumeClaimTemplates})
		}
		expect(former == nil || bytes.Equal(fixed(set), fixed(decode[statefulSetSpec](former.Spec))), "%s is immutable", o.key())
		k.set = &set
	case "PodDisruptionBudget":
		decode[budgetSpec](o.Spec)
	case "CronJob":
		decode[cronJobSpec](o.Spec)
	}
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
