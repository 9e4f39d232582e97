//go:build linux && long

package deploy

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"time"
)

// pod is one life of a pod. A goroutine plays its kubelet.
type pod struct {
	name     string
	revision string // of the StatefulSet's template; "" for the pod of a Job
	spec     podSpec
	deleted  chan struct{} // closed by deleteLocked
	gone     chan struct{} // closed by the kubelet

	// kubernetes.mu guards these. Only the kubelet sets the first three, before it starts a container.
	labels     labels
	machine    *machine
	network    *network
	containers map[string]*container
	runs       map[string]*process // the last of each container
	ready      bool
	readySince time.Time
	probes     int  // how often the result of the readiness probe was applied
	backsOff   bool // an image cannot be pulled
	serving    bool // the process has been ready, and has not been told to stop
	crashed    bool // its machine has lost power
	localDisk  bool // its claims end with it
}

const restartDelay = 2 * time.Second

// missingTag is the tag that no image has.
const missingTag = "mistyped"

func (p *pod) availableLocked() bool { return p.ready && !isClosed(p.deleted) }

func (p *pod) claimNames() (names []string) {
	for _, v := range p.spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			names = append(names, v.PersistentVolumeClaim.ClaimName)
		}
	}
	return names
}

// address resolves the name of a port.
func (p *pod) address(name string) netip.AddrPort {
	for _, port := range p.spec.Containers[0].Ports {
		if port.Name == name {
			return netip.AddrPortFrom(p.network.ip, port.ContainerPort)
		}
	}
	fail("%s has no port %q", p.name, name)
	return netip.AddrPort{}
}

func (k *kubernetes) createPodLocked(name, revision string, template podTemplate) *pod {
	p := &pod{
		name: name, revision: revision, spec: template.Spec, labels: maps.Clone(template.Metadata.Labels),
		deleted: make(chan struct{}), gone: make(chan struct{}), containers: map[string]*container{}, runs: map[string]*process{},
	}
	k.pods[name] = p
	go k.runPod(p) // ends when the pod is deleted or complete, and closes p.gone
	return p
}

func (k *kubernetes) deleteLocked(p *pod) {
	if !isClosed(p.deleted) {
		k.logf("%s is deleted", p.name)
		close(p.deleted)
	}
}

func (k *kubernetes) runPod(p *pod) {
	defer k.removePod(p)
	if !k.bind(p) {
		return
	}
	volumes := k.mountVolumes(p)
	for _, spec := range p.spec.InitContainers {
		if !k.keepRunning(p, spec, volumes, true) {
			return
		}
	}
	var sidecars sync.WaitGroup
	for _, spec := range p.spec.Containers[1:] {
		sidecars.Go(func() { k.keepRunning(p, spec, volumes, false) }) // ends when the pod is deleted
	}
	k.keepRunning(p, p.spec.Containers[0], volumes, p.spec.RestartPolicy == "Never")
	sidecars.Wait()
}

// bind gives a pod its machine and its address. It returns false if the pod is deleted first.
func (k *kubernetes) bind(p *pod) bool {
	var recycled *network
	k.awaitState("a machine for "+p.name, func() string {
		p.machine = k.scheduleLocked(p)
		if p.machine == nil {
			return unless(isClosed(p.deleted), "none fits")
		}
		for _, name := range p.claimNames() {
			k.claims[name].zone = p.machine.labels[zoneLabel]
		}
		if k.copiesZones {
			p.labels[zoneLabel] = p.machine.labels[zoneLabel]
		}
		recycled = k.recycled
		k.recycled = nil
		return ""
	})
	if p.machine == nil {
		return false
	}
	n := recycled
	if n == nil {
		n = k.newNetwork()
	}
	k.setLink(n, true)
	k.locked(func() { p.network = n })
	k.logf("%s has the address %v on %v", p.name, n.ip, p.machine.labels)
	return true
}

// removePod keeps the object of a pod while its machine is lost, since only its kubelet can confirm the end.
func (k *kubernetes) removePod(p *pod) {
	if p.network != nil {
		k.setLink(p.network, false)
	}
	k.awaitState("the machine of "+p.name, func() string {
		if p.machine != nil && p.machine.lost {
			return "it is lost"
		}
		for _, name := range p.claimNames() {
			if p.localDisk {
				delete(k.claims, name)
			}
		}
		delete(k.pods, p.name)
		return ""
	})
	k.logf("%s is gone", p.name)
	close(p.gone)
}

// keepRunning restarts a container until the pod is deleted. With once, it returns true as soon as the container has succeeded.
func (k *kubernetes) keepRunning(p *pod, spec containerSpec, volumes map[string]string, once bool) bool {
	if strings.HasSuffix(spec.Image, ":"+missingTag) {
		k.locked(func() { p.backsOff = true })
		<-p.deleted
		return false
	}
	c, command := k.createContainer(p, spec, volumes)
	for !isClosed(p.deleted) {
		main := c.start(false, command...)
		k.locked(func() {
			p.containers[spec.Name] = c
			p.runs[spec.Name] = main
		})
		go k.probe(p, spec, main) // ends with main
		select {
		case <-p.deleted:
			k.stop(p, spec, c, main, once)
			return false
		case <-main.ended:
		}
		k.locked(func() {
			p.ready = false
			p.serving = false
		})
		if once && main.wait() == 0 {
			return true
		}
		k.tolerate(main, "%s has ended by itself, with the status %d", c.name, main.wait())
		time.Sleep(restartDelay)
	}
	return false
}

// tolerate fails unless the scenario expects the output of a process.
func (k *kubernetes) tolerate(p *process, format string, args ...any) {
	k.mu.Lock()
	defer k.mu.Unlock()
	expect(k.tolerated != nil && k.tolerated.MatchString(p.tail()), "%s: %s", fmt.Sprintf(format, args...), p.tail())
}

// stop runs the preStop hook, and then sends SIGTERM. Without the need for SIGKILL, a node must end with the status 0. A container
// that runs once may instead report that it was interrupted, or end before it has printed anything.
func (k *kubernetes) stop(p *pod, spec containerSpec, c *container, main *process, once bool) {
	lost := false
	k.locked(func() { lost = p.crashed })
	if lost {
		return
	}
	grace := time.Duration(p.spec.TerminationGracePeriodSeconds) * time.Second
	defer time.AfterFunc(grace, func() { fail("%s has not stopped within its grace period", c.name) }).Stop()
	if command := spec.Lifecycle.PreStop.Exec.Command; command != nil { // Kubernetes expands no variables in it
		hook := c.start(false, command...)
		select {
		case <-main.ended:
			hook.kill()
		case <-hook.ended:
			if hook.wait() != 0 || strings.Contains(hook.text(), "warning") {
				k.tolerate(hook, "the hook of %s has the status %d", c.name, hook.wait())
			}
		}
	}
	if spec.Name == "node" {
		k.locked(func() { k.checkMajorityLocked(p) })
	}
	main.cmd.Process.Signal(syscall.SIGTERM)
	status := main.wait()
	interrupted := once && (main.text() == "" || strings.Contains(main.tail(), context.Canceled.Error()))
	if status != 0 && !interrupted {
		k.tolerate(main, "%s has stopped with the status %d", c.name, status)
	}
}

// checkMajorityLocked requires that a pod stops only while two others serve, which is the majority of three voters or replicas.
func (k *kubernetes) checkMajorityLocked(p *pod) {
	others := 0
	for _, other := range k.pods {
		if other != p && (other.serving || other.hasJustStartedLocked()) {
			others++
		}
	}
	expect(!p.serving || k.allMayStop || others >= 2, "%s is being stopped while only %d other pods serve", p.name, others)
	p.serving = false
}

// hasJustStartedLocked reports whether a pod is ready, although its kubelet may not have seen that yet.
func (p *pod) hasJustStartedLocked() bool {
	if p.runs["node"] == nil || isClosed(p.deleted) {
		return false
	}
	_, err := httpGet(p.address("probes"), "/health/ready", 5*time.Second)
	return err == nil
}

func (k *kubernetes) probe(p *pod, spec containerSpec, main *process) {
	// follow reports each success, and each failure from the threshold on, while report returns true.
	follow := func(probe *probeSpec, report func(failure error) bool) {
		for failures := 0; probe != nil && !isClosed(main.ended); time.Sleep(time.Duration(probe.PeriodSeconds) * time.Second) {
			_, err := httpGet(p.address(probe.HTTPGet.Port), probe.HTTPGet.Path, time.Duration(probe.TimeoutSeconds)*time.Second)
			failures++
			if err == nil {
				failures = 0
			}
			if (err == nil || failures >= probe.FailureThreshold) && !report(err) {
				return
			}
		}
	}
	follow(spec.StartupProbe, func(failure error) bool {
		expect(failure == nil, "the startup probe of %s fails: %v", p.name, failure)
		return false
	})
	go follow(spec.LivenessProbe, func(failure error) bool { // ends with main
		expect(failure == nil || isClosed(p.deleted), "the liveness probe of %s fails: %v", p.name, failure)
		return true
	})
	follow(spec.ReadinessProbe, func(failure error) bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		ready := failure == nil && !isClosed(main.ended)
		if ready != p.ready {
			k.logf("%s is ready: %v %v", p.name, ready, failure)
			p.readySince = time.Now()
		}
		p.ready = ready
		p.probes++
		p.serving = p.serving || p.availableLocked()
		return true
	})
}

func httpGet(address netip.AddrPort, path string, timeout time.Duration) (string, error) {
	client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + address.String() + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusBadRequest {
		err = fmt.Errorf("status %d: %s", response.StatusCode, body)
	}
	return string(body), err
}
