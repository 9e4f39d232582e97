//go:build linux && long

package deploy

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"
)

const (
	hostLabel = "kubernetes.io/hostname"
	zoneLabel = "topology.kubernetes.io/zone"
)

// kubernetes stands in for a cluster with one release of the chart.
type kubernetes struct {
	*site
	api apiServer // fixed after construction

	// The scenario's goroutine owns these.
	values  []string    // the flags of Helm so far
	history []installed // of the release, oldest first
	load    *load       // nil while no client runs

	mu         sync.Mutex // guards below, and the fields of pods, machines and claims that say so
	objects    map[string]*object
	released   []string         // the keys of the objects that Helm manages
	set        *statefulSetSpec // nil if there is no StatefulSet
	current    podTemplate      // that all pods had last
	orphaned   bool             // the StatefulSet was deleted without its pods
	pods       map[string]*pod
	machines   []*machine
	claims     map[string]*claim
	clusterIPs map[string]*clusterIP
	recycled   *network // the next pod gets it
	settings
}

// settings are what a scenario changes about Kubernetes, or about the checks.
type settings struct {
	copiesZones bool           // pods get the zone label of their Node, as from Kubernetes 1.35 on
	apiIsDown   bool           // for pods
	allMayStop  bool           // a stop may take the majority
	tolerated   *regexp.Regexp // matches the output of hooks and containers that may fail or warn
}

// machine is a Node. kubernetes.mu guards its flags.
type machine struct {
	labels         labels
	cordoned, lost bool
}

// claim is a volume that stays in the zone of its first pod, and that only one machine can attach. kubernetes.mu guards zone.
type claim struct{ dir, zone string }

// newKubernetes has two machines in each of three zones.
func newKubernetes(s *site) *kubernetes {
	k := &kubernetes{
		site: s, objects: map[string]*object{}, pods: map[string]*pod{}, claims: map[string]*claim{}, clusterIPs: map[string]*clusterIP{},
		values: []string{"--set=image.repository=" + bourseImage},
	}
	for _, zone := range []string{"a", "a", "b", "b", "c", "c"} {
		k.addMachineLocked("zone-" + zone)
	}
	k.startAPI()
	go func() { // ends with the process
		for range time.Tick(tick) {
			k.locked(k.syncStatefulSetLocked)
			k.locked(k.syncNamesLocked)
		}
	}()
	return k
}

func (k *kubernetes) locked(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

// awaitState is await for an obstacle that needs the lock.
func (k *kubernetes) awaitState(what string, obstacle func() string) {
	await(what, tick, func() string {
		k.mu.Lock()
		defer k.mu.Unlock()
		return obstacle()
	})
}

func (k *kubernetes) addMachineLocked(zone string) {
	k.machines = append(k.machines, &machine{labels: labels{hostLabel: fmt.Sprint("machine-", len(k.machines)), zoneLabel: zone}})
}

// claimLocked creates a claim unless it exists. Like a new ext4 file system, it belongs to root and has lost+found.
func (k *kubernetes) claimLocked(name string, spec claimSpec) *claim {
	expect(slices.Equal(spec.AccessModes, []string{"ReadWriteOnce"}), "the test has only volumes that are ReadWriteOnce")
	if k.claims[name] == nil {
		k.claims[name] = &claim{dir: k.newDir(name)}
		must(os.Mkdir(filepath.Join(k.claims[name].dir, "lost+found"), 0o700))
	}
	return k.claims[name]
}

func podName(ordinal int) string { return fmt.Sprint(release, "-", ordinal) }

// wantedLocked returns the names of the pods that the StatefulSet should have, in the order of their ordinals.
func (k *kubernetes) wantedLocked() (names []string) {
	for i := 0; k.set != nil && i < k.set.Replicas; i++ {
		names = append(names, podName(k.set.Ordinals.Start+i))
	}
	return names
}

// selectLocked returns pods in the order of their names.
func (k *kubernetes) selectLocked(selector labels) (all []*pod) {
	for _, name := range slices.Sorted(maps.Keys(k.pods)) {
		if selector.selects(k.pods[name].labels) {
			all = append(all, k.pods[name])
		}
	}
	return all
}

// revision identifies a pod template, as the label controller-revision-hash does.
func (t podTemplate) revision() string { return fmt.Sprintf("%x", sha256.Sum256(encode(t))) }

// syncStatefulSetLocked plays the policy Parallel. It has the behaviour of pkg/controller/statefulset/stateful_set_control.go in
// Kubernetes, with the feature gate MaxUnavailableStatefulSet off:
//
//   - Missing pods are created and surplus pods are deleted all at once, whatever the state of the others and the disruption budget.
//   - A rolling update goes down the ordinals to the partition. It deletes the first outdated pod, unless an updated one above it is not
//     available. It looks at no pod below, and does not wait for the pods of a scale-down.
//   - A pod below the partition is created from the template that all pods had last.
func (k *kubernetes) syncStatefulSetLocked() {
	if k.orphaned {
		return
	}
	wanted := k.wantedLocked()
	for _, p := range k.pods {
		if p.revision != "" && !slices.Contains(wanted, p.name) {
			k.deleteLocked(p)
		}
	}
	if k.set == nil {
		return
	}
	revision, partition := k.set.Template.revision(), k.set.UpdateStrategy.RollingUpdate.Partition
	for i, name := range wanted {
		if k.pods[name] == nil && i < partition {
			k.createMemberLocked(name, k.current)
		} else if k.pods[name] == nil {
			k.createMemberLocked(name, k.set.Template)
		}
	}
	if k.set.UpdateStrategy.Type == "OnDelete" {
		return
	}
	for _, name := range slices.Backward(wanted[min(partition, len(wanted)):]) {
		p := k.pods[name]
		if p.revision != revision {
			k.deleteLocked(p)
		}
		if !p.availableLocked() || time.Since(p.readySince) < time.Duration(k.set.MinReadySeconds)*time.Second {
			return
		}
	}
	if partition == 0 {
		k.current = k.set.Template
	}
}

// createMemberLocked creates a pod of the StatefulSet, and its claims.
func (k *kubernetes) createMemberLocked(name string, template podTemplate) {
	revision := template.revision()
	template.Spec.Volumes = slices.Clone(template.Spec.Volumes)
	for _, t := range k.set.VolumeClaimTemplates {
		claim := &struct{ ClaimName string }{t.Metadata.Name + "-" + name}
		k.claimLocked(claim.ClaimName, t.Spec)
		template.Spec.Volumes = append(template.Spec.Volumes, volumeSpec{Name: t.Metadata.Name, PersistentVolumeClaim: claim})
	}
	k.createPodLocked(name, revision, template)
}

// allows reports whether the node affinity of a pod lets it run on a machine.
func (m *machine) allows(spec podSpec) bool {
	terms := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	for _, term := range terms {
		if !slices.ContainsFunc(term.MatchExpressions, func(e expression) bool {
			expect(e.Operator == "In", "the test knows only the operator In")
			return !slices.Contains(e.Values, m.labels[e.Key])
		}) {
			return true
		}
	}
	return len(terms) == 0
}

// scheduleLocked returns the machine for a pod, or nil.
func (k *kubernetes) scheduleLocked(p *pod) (best *machine) {
	neighbours := func(m *machine, term topologyTerm) (n int) {
		for _, other := range k.selectLocked(term.LabelSelector.MatchLabels) {
			if other.machine != nil && other.machine.labels[term.TopologyKey] == m.labels[term.TopologyKey] {
				n++
			}
		}
		return n
	}
	fewest := 0
	for _, m := range k.machines {
		fits, crowd := !m.cordoned && !m.lost && m.allows(p.spec), 0
		for _, term := range p.spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
			fits = fits && neighbours(m, term) == 0
		}
		for _, name := range p.claimNames() {
			fits = fits && k.mayAttachLocked(name, m)
		}
		for _, constraint := range p.spec.TopologySpreadConstraints {
			crowd += neighbours(m, constraint.topologyTerm)
		}
		if fits && (best == nil || crowd < fewest) {
			best = m
			fewest = crowd
		}
	}
	return best
}

func (k *kubernetes) mayAttachLocked(name string, m *machine) bool {
	for _, other := range k.pods {
		if other.machine != nil && other.machine != m && slices.Contains(other.claimNames(), name) {
			return false
		}
	}
	c := k.claims[name]
	return c != nil && (c.zone == "" || c.zone == m.labels[zoneLabel])
}

// evictLocked deletes a pod if the disruption budgets allow it, and otherwise says why not.
func (k *kubernetes) evictLocked(p *pod) string {
	for _, o := range k.ofKindLocked("PodDisruptionBudget") {
		budget := decode[budgetSpec](o.Spec)
		others := 0
		for _, other := range k.selectLocked(budget.Selector.MatchLabels) {
			if other != p && other.availableLocked() {
				others++
			}
		}
		if budget.Selector.MatchLabels.selects(p.labels) && others < k.set.Replicas-budget.MaxUnavailable {
			return fmt.Sprintf("only %d other pods are ready", others)
		}
	}
	k.deleteLocked(p)
	return ""
}
