package cli

import (
	"context"
	"io"
	"slices"

	"github.com/boursemq/bourse"
)

// repair runs bourse repair, and prints what was lost. If anything was, the exit status reports corruption.
func repair(ctx context.Context, dir string, _ dumpOptions, out io.Writer) (int, error) {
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
		p.line("%d acks and nacks could not be matched to messages, so as many messages are delivered again", r.Repeats)
	}
	if r.Parked > 0 {
		p.line("%d messages are in %s, because the declaration of their queue is lost", r.Parked, bourse.ParkingQueue)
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
