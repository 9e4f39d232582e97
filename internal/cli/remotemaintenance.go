package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/server/deployment"
)

// maintain checks that the command line has n arguments, and runs f on the broker at -at.
func (c *call) maintain(n int, f func(context.Context, *bourse.Broker) (int, error)) error {
	if !c.dials() || c.given("json") {
		lacks := "it supports neither the HTTP API nor -json"
		if c.name == "backup" {
			lacks = "it does not support -json"
		}
		return errors.New("this command works on a shared or closed directory, or with -at HOST:PORT; " + lacks)
	}
	if err := c.operands(n, n); err != nil {
		return err
	}
	conn, err := c.dial()
	if err != nil {
		return err
	}
	defer conn.close()
	if !c.given("timeout") {
		c.timeout = 0
	}
	ctx, cancel := withTimeout(c.ctx, c.timeout)
	defer cancel()
	lastReason := c.followReadiness(ctx, conn)
	c.status, err = conn.run(ctx, f)
	if why := lastReason(); why != "" && errors.Is(err, errUnreachable) {
		return fmt.Errorf("%s answers, but is not ready (%w): %s", conn.where, firstError(context.Cause(ctx), errGaveUp), why)
	}
	return err
}

var errGaveUp = errors.New("the command has given up waiting")

// followReadiness tells the user when the command is waiting for a server that is not ready, such as a node without a majority. stop ends
// the reporting, and returns the last reason seen, or "" if the server was ready or did not answer.
func (c *call) followReadiness(ctx context.Context, conn *connection) (stop func() string) {
	ctx, cancel := context.WithCancel(ctx)
	last := make(chan string)
	go func() { // ends with ctx; stop waits for it
		reason := ""
		for said := false; pause(ctx, connectionPoll); {
			why, answers := strings.CutPrefix(conn.b.Health().WhyNotReady, "the server is not ready: ")
			if ctx.Err() != nil { // the connection is being closed
				break
			}
			reason = ""
			if answers {
				reason = why
			}
			if reason != "" && !said {
				said = true
				c.note("waiting for %s, which is not ready: %s", conn.where, reason)
			}
		}
		last <- reason
	}()
	return func() string { cancel(); return <-last }
}

func dumpServed(c *call) error {
	return c.maintain(0, func(ctx context.Context, b *bourse.Broker) (int, error) { return c.dump(ctx, b, c.out) })
}

func backupServed(c *call) error {
	if c.given("keep") && slices.Contains(c.args, standardStream) {
		return errors.New("-keep needs a directory for the backups, and - is stdout; leave out -keep, or name a directory")
	}
	if !c.dials() && c.dir == "" && !c.given("json") {
		return c.backupOverHTTP()
	}
	return c.maintain(1, func(ctx context.Context, b *bourse.Broker) (int, error) {
		others, err := deployment.Directories(c.sharedDir())
		if err != nil {
			return exitError, err
		}
		owner := func() (string, error) {
			identity := backend.PartsOf(b).Backend.Identity
			if identity().ID == 0 { // the client learns it with its first session
				if _, err := b.DeclarationsContext(ctx); err != nil {
					return "", err
				}
			}
			if len(others) > 0 { // a backup of the virtual host "/" alone must not displace these
				return backupOwner(identity().ID, c.at) + "-vhosts", nil
			}
			return backupOwner(identity().ID, c.at), nil
		}
		return c.placeBackup(owner, func(to string) (int, error) {
			if len(others) > 0 { // the socket is that of one broker
				return c.backupDir(ctx, c.sharedDir(), to)
			}
			return c.storeBackup(to, func(w io.Writer) error { return b.Backup(ctx, w) })
		})
	})
}

// placeBackup chooses the file for a backup, and calls write with its name. With -keep it first calls owner.
func (c *call) placeBackup(owner func() (string, error), write func(to string) (int, error)) (int, error) {
	if !c.given("keep") {
		return write(c.args[0])
	}
	keep := option[int](c, "keep")
	if err := checkRange("keep", keep, 1, maxKeptBackups); err != nil {
		return exitError, err
	}
	of, err := owner()
	if err != nil {
		return statusOf(err), err
	}
	return c.addToSeries(c.args[0], of, keep, time.Now(), write)
}

func compactServed(c *call) error {
	return c.maintain(0, func(ctx context.Context, b *bourse.Broker) (int, error) {
		before, err := statsOf(ctx, b)
		if err == nil {
			err = b.Compact(ctx)
		}
		if err != nil {
			return statusOf(err), err
		}
		after, err := statsOf(ctx, b)
		if err != nil {
			return exitError, err
		}
		if before.Storage.Bytes == 0 && after.Storage.Bytes == 0 { // a node of a cluster does not report its size
			if _, err := fmt.Fprintln(c.out, "compacted"); err != nil {
				return exitError, err
			}
			return exitOK, nil
		}
		return printSizes(c.out, before.Storage.Bytes, after.Storage.Bytes)
	})
}
