//go:build linux && long

package deploy

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"
)

// install installs the chart, starts the load, and checks the cluster.
func (k *kubernetes) install(values ...string) {
	k.helm(values...)
	k.awaitRollout()
	k.startLoad(nil)
	k.check(3)
}

func (k *kubernetes) startLoad(kept []string) {
	c, program := k.readyNode()
	k.load = startLoad(serviceHost(release)+":7001", c.mustExec(program, "token", "load"), kept)
}

// readyNode returns the container of a ready pod, and the path of bourse-node in it.
func (k *kubernetes) readyNode() (c *container, program string) {
	k.awaitState("a ready pod", func() string {
		for _, name := range k.wantedLocked() {
			if p := k.pods[name]; p != nil && p.availableLocked() {
				c = p.containers["node"]
				return ""
			}
		}
		return "there is none"
	})
	if c.image.Root == loadImage(appImage).Root {
		return c, "/bourse/bourse-node"
	}
	return c, "bourse-node"
}

// cli is kubectl exec with a command of the CLI.
func (k *kubernetes) cli(args ...string) string {
	c, program := k.readyNode()
	return c.mustExec(slices.Concat([]string{program, "-at", "localhost:7001"}, args)...)
}

// awaitRollout is kubectl rollout status. It also waits for the pods of a scale-down to end.
func (k *kubernetes) awaitRollout() {
	k.awaitState("all pods to be ready", func() string {
		wanted := k.wantedLocked()
		for _, name := range wanted {
			if p := k.pods[name]; p == nil || !p.availableLocked() || p.revision != k.set.Template.revision() {
				return name + " is not"
			}
		}
		return unless(len(k.pods) == len(wanted), "there are %d", len(k.pods))
	})
}

// check ends a phase. The cluster must become healthy, with exactly the pods as its members, and must have all confirmed messages.
func (k *kubernetes) check(voters int) {
	k.awaitRollout()
	await("a healthy cluster", time.Second, func() string { return k.whyUnhealthy(voters) })
	k.say("healthy with %d voters; %s", voters, k.load.check(k.cli))
	k.change(func(s *settings) {
		s.allMayStop = false
		s.tolerated = nil
	})
}

func (k *kubernetes) whyUnhealthy(voters int) string {
	c, program := k.readyNode()
	output, status := c.exec(program, "cluster", "-at", "localhost:7001", "-json")
	var view struct {
		Members []struct{ Name, Address, Zone, Role string }
	}
	if status != 0 || json.Unmarshal([]byte(output), &view) != nil {
		return output
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	voting, zones := 0, map[string]bool{}
	for _, m := range view.Members {
		p := k.pods[m.Name]
		address, _ := netip.ParseAddrPort(m.Address)
		if p == nil || p.network == nil || address != p.address("raft") || m.Zone != p.machine.zone() {
			return fmt.Sprintf("the member %+v is no pod", m)
		}
		if m.Role == "voter" {
			voting++
			zones[m.Zone] = true
		}
	}
	return unless(len(view.Members) == len(k.pods) && voting == voters && len(zones) >= min(voters, 3), "the members are %+v", view.Members)
}

// zone returns the zone that a node on this machine should have.
func (m *machine) zone() string {
	if m.labels[zoneLabel] == "" {
		return m.labels[hostLabel]
	}
	return m.labels[zoneLabel]
}

func (k *kubernetes) change(f func(*settings)) { k.locked(func() { f(&k.settings) }) }

// expectFailures lets hooks and containers fail with matching output, until the next check.
func (k *kubernetes) expectFailures(pattern string) {
	k.change(func(s *settings) { s.tolerated = regexp.MustCompile(pattern) })
}

// allowOutage lets stops take the majority, until the next check.
func (k *kubernetes) allowOutage() { k.change(func(s *settings) { s.allMayStop = true }) }

func (k *kubernetes) pod(ordinal int) (p *pod) {
	k.awaitState(podName(ordinal), func() string {
		p = k.pods[podName(ordinal)]
		return unless(p != nil, "there is no such pod")
	})
	return p
}

func awaitGone(pods ...*pod) {
	for _, p := range pods {
		await("the end of "+p.name, tick, func() string { return unless(isClosed(p.gone), "it still runs") })
	}
}

// deletePods is kubectl delete pod, which ignores the disruption budget.
func (k *kubernetes) deletePods(ordinals ...int) {
	k.say("kubectl delete pod %v", ordinals)
	var pods []*pod
	for _, ordinal := range ordinals {
		pods = append(pods, k.pod(ordinal))
	}
	k.locked(func() {
		for _, p := range pods {
			k.deleteLocked(p)
		}
	})
	awaitGone(pods...)
}

// cordonZone keeps new pods off the machines of a zone, or lets them on again. A pod whose volume is in that zone stays Pending.
func (k *kubernetes) cordonZone(zone string, cordoned bool) {
	k.say("the machines in %s are cordoned: %v", zone, cordoned)
	k.locked(func() {
		for _, m := range k.machines {
			if m.labels[zoneLabel] == zone {
				m.cordoned = cordoned
			}
		}
	})
}

// orphanPods is kubectl delete statefulset --cascade=orphan.
func (k *kubernetes) orphanPods() {
	k.say("kubectl delete statefulset --cascade=orphan")
	k.locked(func() {
		delete(k.objects, "StatefulSet/"+release)
		k.orphaned = true
	})
}

// awaitPod waits until the pod with an ordinal is in some state, and returns it. is runs under the lock.
func (k *kubernetes) awaitPod(ordinal int, state string, is func(*pod) bool) (p *pod) {
	k.awaitState(podName(ordinal)+" to be "+state, func() string {
		p = k.pods[podName(ordinal)]
		return unless(p != nil && is(p), "it is not")
	})
	return p
}

// expectUntouched lets the controller take a step, and requires that it has deleted none of the pods.
func (k *kubernetes) expectUntouched(pods ...*pod) {
	k.locked(k.syncStatefulSetLocked)
	for _, p := range pods {
		expect(!isClosed(p.deleted), "%s was deleted", p.name)
	}
}

func (k *kubernetes) scale(replicas int) {
	k.say("kubectl scale --replicas %d", replicas)
	k.locked(func() { k.set.Replicas = replicas })
}

// replaceMachine drains the machine of a pod as soon as the disruption budget allows it. The pod's volume is lost with the machine. Its
// successor gets the given network, or else a new one. The result is the network of the old pod.
func (k *kubernetes) replaceMachine(ordinal int, recycled *network) *network {
	p := k.pod(ordinal)
	k.awaitState("the eviction of "+p.name, func() string {
		if why := k.evictLocked(p); why != "" {
			return why
		}
		p.machine.cordoned = true
		p.localDisk = true
		k.recycled = recycled
		k.addMachineLocked(p.machine.labels[zoneLabel])
		return ""
	})
	k.say("%s is evicted, and loses its volume", p.name)
	awaitGone(p)
	return p.network
}

// loseMachines cuts the power of the machines that match. It returns their pods, which stay until restoreMachines.
func (k *kubernetes) loseMachines(selector labels) (pods []*pod) {
	k.say("the machines with %v are lost", selector)
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range k.machines {
		m.lost = m.lost || selector.selects(m.labels)
	}
	for _, p := range k.pods {
		if p.machine.lost && !isClosed(p.deleted) {
			k.deleteLocked(p)
			k.setLink(p.network, false)
			p.runs["node"].kill()
			p.serving = false
			p.crashed = true
			pods = append(pods, p)
		}
	}
	return pods
}

func (k *kubernetes) restoreMachines(pods []*pod) {
	k.say("the machines are back")
	k.locked(func() {
		for _, m := range k.machines {
			m.lost = false
		}
	})
	awaitGone(pods...)
}

// runBackup is kubectl create job --from=cronjob. It returns the files that the Job lists.
func (k *kubernetes) runBackup() []string {
	var p *pod
	k.locked(func() {
		cronJob := decode[cronJobSpec](k.objects["CronJob/"+release+"-backup"].Spec)
		expect(!cronJob.Suspend, "the backups are suspended")
		p = k.createPodLocked("backup-"+strings.ToLower(rand.Text()[:5]), "", cronJob.JobTemplate.Spec.Template)
	})
	awaitGone(p)
	files := regexp.MustCompile(`(?m)^/backups/.*`).FindAllString(p.runs["backup"].text(), -1)
	k.say("the backups are %v", files)
	return files
}

// awaitLog is kubectl logs -f.
func (k *kubernetes) awaitLog(ordinal int, container, text string) {
	k.awaitState(fmt.Sprintf("%q in the log of %s", text, container), func() string {
		p := k.pods[podName(ordinal)]
		if p == nil || p.runs[container] == nil {
			return "it has not started"
		}
		return unless(strings.Contains(p.runs[container].text(), text), "it has: %s", p.runs[container].tail())
	})
}

// secret returns the data of a Secret.
func (k *kubernetes) secret(name string) map[string][]byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.objects["Secret/"+name].Data)
}

func (k *kubernetes) createSecret(name string, data map[string][]byte) {
	k.locked(func() { k.objects["Secret/"+name] = &object{Kind: "Secret", Data: data} })
}

// checkMetrics scrapes each pod as Prometheus would: by its annotations, and through the ServiceMonitor.
func (k *kubernetes) checkMetrics() {
	k.mu.Lock()
	defer k.mu.Unlock()
	var targets []netip.AddrPort
	monitor := decode[serviceMonitorSpec](k.objects["ServiceMonitor/"+release].Spec)
	for _, service := range k.ofKindLocked("Service") {
		if monitor.Selector.MatchLabels.selects(service.Metadata.Labels) {
			targets = append(targets, k.endpointsLocked(service, monitor.Endpoints[0].Port)...)
		}
	}
	expect(len(targets) == len(k.pods), "the ServiceMonitor has the targets %v", targets)
	for _, target := range targets {
		expect(fmt.Sprint(target.Port()) == k.set.Template.Metadata.Annotations["prometheus.io/port"], "the annotation has another port")
		metrics, err := httpGet(target, monitor.Endpoints[0].Path, *hangTimeout)
		expect(strings.Contains(metrics, "bourse_cluster_member_info"), "%v has no metrics: %v", target, err)
	}
}
