//go:build unix

package main

// Goal: a slip in a restore is reported, and can be undone. Method: as in main_test.go.

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

const usedID = `^warning: nothing was done, because the restore ID r\d was used before.*use a new ID\n$`

func TestSlipsInARestore(t *testing.T) {
	testenv.NotQuick(t)
	s := newSite(t, 1)
	single, dir, options := s.stoppedSingleProcess(), s.path("node"), s.options("node", 0, 1)
	start(t, "bourse backup %s %s", single, s.path("first.tar")).ends(0, "")
	start(t, "bourse publish %s jobs -id later body", single).ends(0, "")
	start(t, "bourse backup %s %s", single, s.path("second.tar")).ends(0, "")
	serve := func() {
		node := s.serve(options)
		node.shows("1 voter")
		// A filled directory counts as used once it has its first member table, which follows the start by a moment.
		testenv.Until(t, func() bool { return datadir.Exists(dir, datadir.MembersFile) })
		node.signal(syscall.SIGINT).ends(0, "msg=stopped")
	}
	start(t, "bourse-node restore %s %s", options, s.path("second.tar")).ends(0, "holds the first node")
	serve()

	start(t, "bourse-node restore %s -restore-id r1 %s", options, s.path("mistyped.tar")).ends(0, "^warning: .*If the path is wrong")
	start(t, "bourse-node restore %s -restore-id r1 %s", options, s.path("queues.json")).ends(1, "has its former data again")
	start(t, "bourse-node undo-restore -dir %s r1", dir).ends(0, "^nothing was undone")
	for range 2 {
		start(t, "bourse-node restore %s -restore-id r1 %s", options, s.path("first.tar")).ends(0, "has the data of the restore r1")
	}
	start(t, "bourse-node restore %s -restore-id r1 %s", options, s.path("second.tar")).ends(0, usedID)
	start(t, "bourse-node import %s -restore-id r1 %s", options, single).ends(0, usedID)
	start(t, "bourse-node import %s -restore-id r1 %s", options, s.path("mistyped")).ends(0, "^warning: .*If the path is wrong")
	serve()
	start(t, "bourse-node restore %s -restore-id r1 %s", options, s.path("first.tar")).ends(0, usedID)

	for range 2 {
		start(t, "bourse-node recover -yes %s -restore-id r2 %s", options, dir).ends(0, "has the data of the restore r2")
	}
	start(t, "bourse-node recover -yes %s -restore-id r2 %s", options, filepath.Join(dir, "replaced+before-r1")).ends(0, usedID)
	start(t, "bourse-node undo-restore -dir %s r1", dir).ends(0, "undo that restore first")
	start(t, "bourse-node undo-restore -dir %s ../r1", dir).ends(2, "must begin with a letter")
	start(t, "bourse-node undo-restore -dir %s r2", dir).ends(0, "from before the restore r2 again")
	start(t, "bourse-node undo-restore -dir %s r1", dir).ends(0, `(?s)from before the restore r1 again.*replaced\+undone-r1`)
	start(t, "bourse-node dump %s", dir).ends(0, `"id":"later"`)
	s.serve(options+" -restore-id r1").ends(2, "a restore that was undone")

	for range 2 {
		start(t, "bourse-node import %s -restore-id r3 %s", options, single).ends(0, "has the data of the restore r3")
	}
	// The import is killed before its last step, and then the undo before its last rename.
	must(t, os.Rename(filepath.Join(dir, "IMPORTED"), filepath.Join(dir, "IMPORTING")))
	start(t, "bourse-node undo-restore -dir %s r3", dir).ends(0, "from before the restore r3 again")
	must(t, os.Mkdir(filepath.Join(dir, "moving+back"), 0o700))
	must(t, os.Rename(filepath.Join(dir, "raft+log"), filepath.Join(dir, "moving+back", "raft+log")))
	serve()
	start(t, "bourse-node dump %s", dir).ends(0, `"id":"later"`)
}
