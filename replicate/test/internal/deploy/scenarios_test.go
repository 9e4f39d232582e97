//go:build linux && long

package deploy

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse"
)

var scenarios = map[string]func(*site){
	"upgrade": upgrade, "replacement": replacement, "scaling": scaling, "single-pod": singlePod, "zone": zone, "restore": restore,
	"recovery": recovery, "import": importProcess, "embedded": embedded, "amqp": amqpAndRotation,
	"rollout": rollout, "slips": slips, "options": options, "web": webWithoutQuorum,
	"compose-one": composeOne, "compose-three": composeThree, "systemd": systemd,
}

// upgrade installs as the operator's guide does, and restarts the pods in all the ways that keep their volumes.
func upgrade(s *site) {
	k := newKubernetes(s)
	k.install("backup.enabled=true", "metrics.serviceMonitor=true", "--set-file=metrics.rules="+repository+"/admin/monitoring/alerts.yml")
	k.checkMetrics()
	k.locked(func() {
		expect(bytes.Contains(k.objects["PrometheusRule/"+release].Spec, []byte("BourseNoMajority")), "the alerts are missing")
	})
	_, err := httpGet(netip.AddrPortFrom(k.pod(0).network.ip, 8080), "/admin/", *hangTimeout)
	expect(errors.Is(err, syscall.ECONNREFUSED), "the web UI is open to other pods: %v", err)

	k.deletePods(0, 1)
	k.check(3)
	secret := k.secret(release)
	k.helm("image.tag=next")
	k.check(3)

	k.say("the API server is down")
	k.expectFailures("taken for a restart.*503(?s:.*)the stop is reserved|Kubernetes API: status 503")
	k.change(func(s *settings) { s.apiIsDown = true })
	k.deletePods(2)
	k.awaitLog(2, "prepare", "zones.source")
	k.change(func(s *settings) { s.apiIsDown = false })
	k.check(3)

	// The pods lose their service account, so they cannot find out that all of them stop.
	k.say("helm uninstall")
	k.allowOutage()
	k.expectFailures("status 401")
	k.apply(nil)
	k.awaitRollout()
	k.helm()
	k.check(3)
	expect(maps.EqualFunc(secret, k.secret(release), bytes.Equal), "the secret has changed")
}

// replacement replaces every machine as fast as the disruption budget allows. The second new pod gets the address of the first old one.
func replacement(s *site) {
	k := newKubernetes(s)
	k.install()
	first := k.replaceMachine(0, nil)
	k.replaceMachine(1, first)
	k.replaceMachine(2, nil)
	k.check(3)
	expect(k.pod(1).network == first, "no address was recycled")
}

func scaling(s *site) {
	k := newKubernetes(s)
	k.install()
	k.helm("replicas=5", "voters=5")
	k.check(5)
	k.scale(3)
	k.check(3)
	k.say("up again, on the kept claims")
	k.scale(5)
	k.check(3)
	k.cli("cluster", "voters", "5")
	k.check(5)
	k.helm("replicas=3", "voters=3")
	k.check(3)

	k.allowOutage()
	k.helm("replicas=0")
	k.awaitRollout()
	k.helm("replicas=3")
	k.check(3)
}

// singlePod grows from one pod to three and shrinks again, on machines without zones.
func singlePod(s *site) {
	k := newKubernetes(s)
	k.locked(func() {
		for _, m := range k.machines {
			delete(m.labels, zoneLabel)
		}
	})
	k.helm("replicas=1", "voters=1")
	k.startLoad(nil)
	k.check(1)
	k.allowOutage()
	k.expectFailures("prestop: ") // the only voter has to restart
	k.helm("replicas=3", "voters=3")
	k.check(3)
	k.allowOutage()
	k.expectFailures("prestop: ")
	k.helm("replicas=1", "voters=1")
	k.check(1)
}

// zone loses a zone briefly. Then, with two spares, it loses one for so long that its members are replaced.
func zone(s *site) {
	k := newKubernetes(s)
	k.install("env[0].name=BOURSE_REPLACE_AFTER", "env[0].value=20s")
	lost := k.loseMachines(labels{zoneLabel: "zone-a"})
	k.say("without the zone: %s", k.load.check(k.cli))
	k.restoreMachines(lost)
	k.check(3)

	k.helm("replicas=5")
	k.check(3)
	lost = k.loseMachines(labels{zoneLabel: "zone-a"})
	expect(len(lost) == 2, "the zone had %d pods", len(lost))
	await("the replacement of the lost members", time.Second, func() string {
		c, program := k.readyNode()
		output, _ := c.exec(program, "cluster", "-at", "localhost:7001")
		return unless(strings.Contains(output, "3 voters and 0 spares"), "%s", output)
	})
	k.say("without the zone: %s", k.load.check(k.cli))
	k.expectFailures("the cluster has replaced it")
	k.restoreMachines(lost)
	k.check(3)
}

// restore goes back to a backup of the CronJob, beside the old volumes.
func restore(s *site) {
	k := newKubernetes(s)
	k.locked(func() {
		k.claimLocked(release+"-backups", claimSpec{AccessModes: []string{"ReadWriteOnce"}}).zone = "zone-b"
	})
	k.install("backup.enabled=true", "backup.keep=2")
	var files, saved []string
	for range 3 {
		k.load.check(k.cli) // so the next backup has other messages, and another name
		time.Sleep(time.Second)
		saved = k.load.confirmedIn(keptQueue)
		files = k.runBackup()
	}
	stored, err := filepath.Glob(filepath.Join(k.claims[release+"-backups"].dir, "bourse-backup*"))
	expect(err == nil && len(files) == 2 && len(stored) == 2, "the volume has %v", stored)
	k.load.awaitProgress()
	k.load.stop()
	all := k.load.confirmedIn(keptQueue)

	ordinal := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return k.pod(i).machine.zone() == "zone-b" })
	k.allowOutage()
	k.helm("restore.id=r1", "restore.action=restore", fmt.Sprint("restore.pod=", ordinal))
	k.finishRestore(ordinal, saved)
	expect(!storedIDs(k.cli)[all[len(all)-1]], "the cluster has a message from after the backup")
	for i := range 3 {
		_, err := os.Stat(filepath.Join(k.claims["data-"+podName(i)].dir, "bourse", "replaced+before-r1"))
		expect(err == nil, "the old data of %s is gone: %v", podName(i), err)
	}
	k.runBackup()
	k.replaceMachine(ordinal, nil)
	k.check(3)
	k.helm("restore.id=")
	k.check(3)
}

// finishRestore does the last two steps of the manual, and requires the given messages in keptQueue.
func (k *kubernetes) finishRestore(ordinal int, kept []string) {
	k.awaitLog(ordinal, "restore", "has the data of the restore")
	k.awaitState("the other pods to end", func() string { return unless(len(k.pods) == 1, "there are %d", len(k.pods)) })
	k.change(func(s *settings) { s.allMayStop = false })
	k.helm("restore.action=")
	k.startLoad(kept)
	k.check(3)
}

// recovery loses two of three volumes at once.
func recovery(s *site) {
	k := newKubernetes(s)
	k.install()
	kept := k.load.confirmedIn(keptQueue)
	k.load.awaitProgress() // a follower may lack the last confirmed messages, as the report warns
	k.load.stop()
	lost := k.loseMachines(labels{hostLabel: k.pod(0).machine.labels[hostLabel]})
	lost = append(lost, k.loseMachines(labels{hostLabel: k.pod(1).machine.labels[hostLabel]})...)
	k.locked(func() {
		for _, p := range lost {
			p.localDisk = true
		}
	})
	k.restoreMachines(lost)
	k.awaitLog(0, "node", "readiness:")

	k.allowOutage()
	k.expectFailures("not confirmed")
	k.helm("restore.id=r1", "restore.action=recover", "restore.pod=2")
	k.awaitLog(2, "restore", "not confirmed")
	k.helm("restore.confirm=true")
	k.finishRestore(2, kept)
}

// importProcess installs the chart on the volume of a single process, which another user has written.
func importProcess(s *site) {
	k := newKubernetes(s)
	var old *claim
	k.locked(func() { old = k.claimLocked("old", claimSpec{AccessModes: []string{"ReadWriteOnce"}}) })
	ctx, single := context.Background(), bourse.Options{Dir: filepath.Join(old.dir, "data")}
	b, err := bourse.NewBroker(ctx, single)
	must(err)
	kept := []string{rand.Text(), rand.Text()}
	must(b.Declare(ctx, bourse.JobQueue(keptQueue)))
	for _, id := range kept {
		must(b.Publish(ctx, bourse.Message{RoutingKey: keptQueue, ID: id}))
	}
	must(b.Close())

	k.helm("restore.id=r1", "restore.action=import", "restore.claim=old", "restore.path=data")
	k.finishRestore(0, kept)
	_, err = bourse.NewBroker(ctx, single)
	expect(err != nil, "the single process can still run its jobs")
}

// embedded runs the example application, with IPv6, and with the zones in the labels of the pods.
func embedded(s *site) {
	s.ipv6 = true
	k := newKubernetes(s)
	k.change(func(s *settings) { s.copiesZones = true })
	k.install("app.image="+appImage+":1", "app.command={/app}", "app.ports[0].name=web", "app.ports[0].containerPort=9000",
		"zones.source=label", "backup.enabled=true", "metrics.serviceMonitor=true")
	k.checkMetrics()
	response, err := http.Post("http://"+serviceHost(release)+":9000/signup?email=ann", "", nil)
	must(err)
	expect(response.StatusCode == http.StatusOK, "the application answers %s", response.Status)
	k.awaitState("the job of the application", func() string {
		ran := func(p *pod) bool { return strings.Contains(p.runs["node"].text(), "welcome to=ann") }
		return unless(slices.ContainsFunc(slices.Collect(maps.Values(k.pods)), ran), "no pod has run it")
	})
	k.helm("app.image=" + appImage + ":2")
	k.check(3)
	k.replaceMachine(1, nil)
	k.check(3)
	k.scale(4)
	k.check(3)
	k.scale(3)
	k.check(3)
	k.runBackup()
}

// amqpAndRotation has the optional listeners, and Secrets of the operator's own. It ends with the first step of a rotation.
func amqpAndRotation(s *site) {
	k := newKubernetes(s)
	first := []byte(rand.Text() + rand.Text())
	k.createSecret("own", map[string][]byte{"secret": first, "login": []byte("ops:password")})
	k.createSecret("logins", map[string][]byte{"logins": []byte("app:password\n")})
	k.install("secret.existing=own", "ui.expose=true", "ui.insecure=true", "amqp.enabled=true", "amqp.insecure=true",
		"amqp.loginsSecret=logins")
	publish := func(url string, config *tls.Config, queue string) {
		conn, err := amqp091.DialTLS(url, config)
		must(err)
		defer conn.Close()
		channel, err := conn.Channel()
		must(err, channel.Confirm(false))
		_, err = channel.QueueDeclarePassive(queue, true, false, false, false, nil)
		must(err)
		confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, amqp091.Publishing{})
		must(err)
		expect(confirm.Wait(), "the publish over AMQP is not confirmed")
	}
	publish("amqp://app:password@"+serviceHost(release)+":5672", nil, workQueue)
	c, program := k.readyNode()
	c.mustExec(program, "stats", "-at", "http://ops:password@"+serviceHost(release)+":8080/admin")

	ip := k.clusterIPs[release].address
	certificate, key := selfSigned(ip)
	k.createSecret("tls", map[string][]byte{"tls.crt": certificate, "tls.key": key})
	var users, permissions []tree
	for _, name := range []string{"app", "load", "cli"} {
		users = append(users, tree{"name": name, "password": "password", "tags": []string{"administrator"}})
		permissions = append(permissions, tree{"user": name, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"})
	}
	k.createSecret("definitions", map[string][]byte{"definitions.json": encode(tree{
		"vhosts": []tree{{"name": "/"}}, "users": users, "permissions": permissions,
		"queues": []tree{{"name": "orders", "vhost": "/", "durable": true}},
	})})
	k.createSecret("own", map[string][]byte{"secret": []byte(rand.Text() + rand.Text()), "previous-secret": first, "login": []byte("a:b")})
	k.helm("amqp.tlsSecret=tls", "amqp.loginsSecret=", "definitionsSecret=definitions", "backup.enabled=true")
	k.check(3)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	publish("amqps://app:password@"+ip.String()+":5671", &tls.Config{RootCAs: roots}, "orders")
	k.runBackup()
	k.deletePods(0, 1)
	k.check(3)
}
