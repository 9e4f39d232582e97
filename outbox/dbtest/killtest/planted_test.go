package killtest

import (
	"flag"
	"testing"

	"github.com/boursemq/bourse/internal/test/planted"
)

var bugs = []struct {
	name, file   string
	right, wrong string
	extra        string // declarations that wrong needs
	found        string // a pattern for the failure
}{
	{
		name: "delete before publish", file: "relay.go",
		right: "\ta.run(t.grace)\n",
		wrong: "\tfor _, j := range a.jobs {\n_ = t.deleteRows(t.grace, t.these([]*row{j.row}))\n}\n\ta.run(t.grace)\n",
		found: "is lost",
	},
	{
		name: "a cursor after the last ID", file: "rows.go",
		right: `return b.readRows(ctx, "CASE WHEN o.lane <> 0 THEN "+laneHold+" END", where, limit, others.args...)`,
		wrong: `_ = where
			found, err := b.readRows(ctx, laneHold, "o.seq > ? ORDER BY o.seq", limit, cursor)
			for _, r := range found.rows { cursor = r.seq }
			return found, err`,
		extra: "var cursor int64",
		found: "waited .* for an empty outbox|is out of order", // the next relay finds the rows, but too late
	},
	{
		name: "the newest rows first", file: "rows.go",
		right: `" ORDER BY o.hold, o.place, o.seq"`,
		wrong: `" ORDER BY o.seq DESC"`,
		found: "is out of order",
	},
	{
		name: "an insert outside the transaction", file: "tx.go",
		right: "b.insert(ctx, t.tx,",
		wrong: "b.insert(ctx, b.db,",
		found: "has arrived without a commit",
	},
	{
		name: "Once without its record", file: "once.go",
		right: "key, b.nowMicros())",
		wrong: "newRowID(), b.nowMicros())",
		found: "was applied [0-9]+ times",
	},
	{
		name: "Once with its record outside the transaction", file: "once.go",
		right: "exec(ctx, t.tx, d.bind(d.insertUnlessExists(",
		wrong: "exec(ctx, b.db, d.bind(d.insertUnlessExists(",
		found: "was never applied",
	},
	{
		name: "a new stamp for each try", file: "stamps.go",
		right: "id := j.id",
		wrong: "id := newRowID()",
		found: "were stored twice",
	},
	{
		name: "a lease that never expires", file: "lease.go",
		right: "&& !expired &&",
		wrong: "&& (!expired || true) &&",
		found: "the run hangs",
	},
}

func TestPlanted(t *testing.T) {
	args := []string{
		"-test.run=^TestOutboxUnderKills$/^server$", "-databases=postgres", "-rounds=1", "-hang=15s",
		"-servers=" + flag.Lookup("servers").Value.String(),
	}
	var all []planted.Bug
	for _, m := range bugs {
		edit := planted.Edit{File: "outbox/" + m.file, Right: m.right, Wrong: m.wrong, Declarations: m.extra}
		all = append(all, planted.Bug{Name: m.name, Edits: []planted.Edit{edit}, Find: planted.Fails(m.found, args)})
	}
	planted.Run(t, all)
}
