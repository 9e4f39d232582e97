//go:build linux && long

package deploy

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// siteValues has what a site usually adds to a chart. The sidecar is a second broker, since the image has no other program.
const siteValues = `
enabled: true
holdFeatures: true
serviceAccount: {create: false, name: own}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [machine-1, machine-3, machine-5]}]
initContainers:
  - name: first
    image: bourse
    command: [bourse-node, prepare-pod, -zone=written-by-first, /tmp]
    volumeMounts: [{name: tmp, mountPath: /tmp}]
    securityContext: &confined {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
sidecars:
  - name: side
    image: bourse
    command: [bourse, serve, -dir=/tmp/side, -http=off, -probes=:9100]
    volumeMounts: [{name: tmp, mountPath: /tmp}]
    securityContext: *confined
readinessProbe: {periodSeconds: 1}
env:
  - {name: BOURSE_DIR, value: /data/other}
  - {name: POD_IP, value: not-an-address}
backup:
  enabled: true
  resources: {limits: {memory: 321Mi}}
`

// options installs with siteValues, updates one pod as a canary, and enlarges the volumes.
func options(s *site) {
	k := newKubernetes(s)
	k.locked(func() { k.objects["ServiceAccount/own"] = &object{Kind: "ServiceAccount"} })
	file := filepath.Join(s.dir, "values.yaml")
	must(os.WriteFile(file, []byte(siteValues), 0o600))
	k.install("--values=" + file)
	k.runBackup()
	k.awaitLog(0, "first", "written-by-first")
	k.awaitLog(0, "side", "readiness:")
	pods := []*pod{k.pod(0), k.pod(1), k.pod(2)}
	k.locked(func() {
		expect(k.objects["ServiceAccount/"+release] == nil, "the chart has created an account")
		expect(bytes.Contains(k.objects["CronJob/"+release+"-backup"].Spec, []byte("321Mi")), "the backup lacks its resources")
		for _, p := range pods {
			host, probe := p.machine.labels[hostLabel], p.spec.Containers[0].ReadinessProbe
			expect(strings.ContainsAny(host, "135"), "%s is on %s", p.name, host)
			expect(probe.PeriodSeconds == 1 && probe.HTTPGet.Path == "/health/ready", "the probe is %+v", probe)
			expect(slices.Contains(p.containers["node"].env, "BOURSE_HOLD_FEATURES=true"), "%s holds no features", p.name)
			_, err := os.Stat(filepath.Join(k.claims["data-"+p.name].dir, "other", "MEMBERS"))
			expect(err == nil, "BOURSE_DIR is not overridden: %v", err)
		}
	})

	k.orphanPods()
	k.helm("storage.size=40Gi")
	k.check(3)
	k.expectUntouched(pods...)

	k.helm("image.tag=next", "minReadySeconds=0", "updateStrategy.rollingUpdate.partition=2")
	awaitGone(pods[2])
	k.awaitPod(2, "ready", (*pod).availableLocked)
	k.expectUntouched(pods[:2]...)
	k.helm("updateStrategy.rollingUpdate.partition=0")
	k.check(3)

	k.load.stop()
	k.allowOutage()
	k.expectFailures("status 403") // the role is gone
	k.helm("enabled=false")
	k.awaitRollout()
}

// webWithoutQuorum runs the example application with the probes that the manual gives for its web traffic, and takes its majority.
func webWithoutQuorum(s *site) {
	k := newKubernetes(s)
	k.install("app.image="+appImage+":1", "app.command={/app}", "app.ports[0].name=web", "app.ports[0].containerPort=9000",
		"startupProbe.httpGet.path=/health/ready", "readinessProbe.httpGet.path=/health/live")
	lost := k.loseMachines(labels{zoneLabel: k.pod(0).machine.zone()})
	lost = append(lost, k.loseMachines(labels{zoneLabel: k.pod(1).machine.zone()})...)
	survivor := k.pod(2)
	var probes int
	await("the node to miss its majority", tick, func() string {
		_, err := httpGet(survivor.address("probes"), "/health/ready", *hangTimeout)
		k.locked(func() { probes = survivor.probes })
		return unless(err != nil, "it is ready")
	})
	k.awaitPod(2, "probed beyond the threshold", func(p *pod) bool { return p.probes > probes+2 || !p.ready })
	response, err := http.Get("http://" + serviceHost(release) + ":9000/signup")
	expect(err == nil && response.StatusCode == http.StatusMethodNotAllowed, "the application does not answer: %v", err)
	k.restoreMachines(lost)
	k.check(3)
}
