package cli

import (
	"context"
	"io"
	"slices"

	"github.com/boursemq/bourse"
)

var repairCommand = Command{
	Name: "repair",
	Args: "DIR",
	Does: "recovers the intact data from a corrupt directory, and reports what was lost",
	More: `The old files are first copied to a subdirectory named damaged-1, or the next free number. This doubles the disk
usage; delete the copy when you no longer need it. A single flipped bit is corrected. Unreadable messages are
removed. If acks were lost, it is not always known which messages they belonged to, so some messages are
redelivered. A flow that has lost the message of a step ends as failed. A directory without corruption is not changed.
The exit status is 0 if nothing is lost, 1 if something is, and 2 if the directory was not repaired.
`,
	target: targetFiles,
	direct: onEachVHost(repair),
}

// repair runs bourse repair, and prints what was lost. If anything was, the exit status reports corruption.
func repair(ctx context.Context, dir string, out io.Writer) (int, error) {
	if err := refuseNodeDir(dir); err != nil {
		return exitError, err
	}
	r, err := bourse.Repair(ctx, dir)
	if err != nil {
		return exitError, explainDirInUse(err)
	}
	p := printer{out: out}
	for _, loss := range r.Losses {
		p.line("%v", loss)
	}
	if r.Mended > 0 {
		p.line("%d flipped bits are repaired", r.Mended)
	}
	if r.Repeats > 0 {
		p.line("up to %d finished messages are delivered again, because their acks could not be matched to them", r.Repeats)
	}
	if r.Parked > 0 {
		p.line("%d messages are in %s, because their queue or flow is lost, or as copies of a unique job", r.Parked,
			bourse.ParkingQueue)
	}
	if r.Kept == "" {
		p.line("it opens as it is, with %d whole messages, and nothing was written", r.Messages)
	} else {
		p.line("it opens, with %d whole messages; the old files are in %s", r.Messages, r.Kept)
	}
	if p.err != nil {
		return exitError, p.err
	}
	if slices.ContainsFunc(r.Losses, func(loss bourse.RepairLoss) bool { return loss.Records > 0 }) {
		return exitCorrupt, nil
	}
	return exitOK, nil
}
