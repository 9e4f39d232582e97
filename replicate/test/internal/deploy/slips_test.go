//go:build linux && long

package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// rollout upgrades while pod 0 is Pending, and to an image that does not exist.
func rollout(s *site) {
	k := newKubernetes(s)
	k.install()
	zone, one, two := k.pod(0).machine.zone(), k.pod(1), k.pod(2)
	pending := func() {
		k.cordonZone(zone, true)
		k.deletePods(0)
	}
	pending()
	k.helmRefuses("bourse-0 is not ready, and this upgrade would also stop bourse-1", "image.tag="+missingTag)
	k.helm("backup.enabled=true") // it restarts no pod
	k.expectUntouched(one, two)
	k.say("without pod 0: %s", k.load.check(k.cli))

	// This is the remedy for a pod that needs the upgrade.
	k.helm("image.tag=next", "updateStrategy.type=OnDelete")
	k.deletePods(0)
	k.helmRefuses("bourse-0 is not ready", "updateStrategy.type=RollingUpdate")
	k.expectUntouched(one, two)
	k.cordonZone(zone, false)
	k.awaitPod(0, "ready", (*pod).availableLocked)
	k.helm("updateStrategy.type=RollingUpdate")
	awaitGone(two)
	k.awaitPod(2, "ready", (*pod).availableLocked)
	var settled time.Time
	k.locked(func() { settled = k.pods[podName(2)].readySince.Add(10 * time.Second) })
	<-one.deleted
	expect(!time.Now().Before(settled), "pod 1 was deleted as soon as pod 2 was ready")
	k.check(3)

	zero, one := k.pod(0), k.pod(1)
	k.helm("image.tag=" + missingTag)
	k.awaitPod(2, "without its image", func(p *pod) bool { return p.backsOff })
	k.say("without pod 2: %s", k.load.check(k.cli))
	k.helm("image.tag=next")
	k.check(3)
	k.expectUntouched(zero, one)

	// No chart can refuse this. The hook holds pod 2 for as long as its grace period lasts.
	pending()
	two = k.pod(2)
	k.say("kubectl rollout restart")
	k.locked(func() { k.set.Template.Metadata.Annotations["kubectl.kubernetes.io/restartedAt"] = "now" })
	<-two.deleted
	k.say("while the hook waits: %s", k.load.check(k.cli))
	expect(!isClosed(two.gone), "pod 2 has stopped while pod 0 was Pending")
	k.cordonZone(zone, false)
	k.check(3)
}

// slips restores from a mistyped path and rolls back. It then restores, uses the ID again, and undoes the restore.
func slips(s *site) {
	k := newKubernetes(s)
	k.install("backup.enabled=true")
	saved := k.load.confirmedIn(keptQueue)
	first := filepath.Base(k.runBackup()[0])
	k.load.awaitProgress()
	c, program := k.readyNode()
	archive := c.mustExec(program, "backup", "-at", "localhost:7001", "-") // as through kubectl exec
	backups := k.claims[release+"-backups"]
	must(os.WriteFile(filepath.Join(backups.dir, "piped.tar"), []byte(archive), 0o644))
	ordinal := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return k.pod(i).machine.zone() == backups.zone })
	onPod := fmt.Sprint("restore.pod=", ordinal)
	stopLoad := func() []string {
		k.load.awaitProgress()
		k.load.stop()
		k.allowOutage()
		return k.load.confirmedIn(keptQueue)
	}

	all := stopLoad()
	k.helm("restore.id=r1", "restore.action=restore", onPod, "restore.path=mistyped.tar")
	k.awaitWarning(ordinal, "If the path is wrong")
	k.helm("restore.action=")
	for i := range 3 {
		k.awaitLog(i, "node", "Its own data is untouched")
	}
	k.rollback(2)
	k.deletePods(0, 1, 2)
	k.startLoad(all)
	k.check(3)

	all = stopLoad()
	k.helm("restore.id=r1", "restore.action=restore", onPod, "restore.path=piped.tar")
	k.finishRestore(ordinal, saved)
	expect(!storedIDs(k.cli)[all[len(all)-1]], "the cluster has a message from after the backup")
	k.helmRefuses("needs all pods stopped", "restore.id=", "restore.undo=r1")
	stopLoad()
	k.helm("restore.action=restore", "restore.path="+first)
	k.awaitWarning(ordinal, "for another source")

	k.helm("replicas=0", "restore.action=", "restore.id=")
	k.awaitRollout()
	k.helm("replicas=3", "restore.undo=r1")
	for i := range 3 {
		k.awaitLog(i, "undo", "has its data from before the restore r1 again")
	}
	k.startLoad(all)
	k.check(3)
	k.deletePods(1)
	k.awaitLog(1, "undo", "nothing was undone")
	k.helm("backup.keep=3") // the value may stay
	k.check(3)
}

// awaitWarning requires that the container restore warns in place of the sentence of success.
func (k *kubernetes) awaitWarning(ordinal int, text string) {
	k.awaitLog(ordinal, "restore", text)
	k.awaitState("the other pods to end", func() string { return unless(len(k.pods) == 1, "there are %d", len(k.pods)) })
	p := k.pod(ordinal)
	var restore *process
	k.locked(func() { restore = p.runs["restore"] })
	expect(restore.wait() == 0 && !strings.Contains(restore.text(), "has the data of the restore"), "restore says: %s", restore.text())
}
