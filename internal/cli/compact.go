package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/boursemq/bourse"
)

var compactCommand = Command{
	Name:   "compact",
	Args:   "DIR",
	Does:   "reclaims the disk space of removed messages",
	target: targetConnection,
	run:    compactServed,
	direct: onEachVHost(compact),
}

// compact runs bourse compact, and prints the size of the directory before and after.
func compact(ctx context.Context, dir string, out io.Writer) (int, error) {
	before, _, err := diskUsage(dir)
	if err != nil {
		return exitError, err
	}
	status, err := use(ctx, dir, bourse.LocalOptions{}, func(ctx context.Context, b *bourse.Broker) (int, error) {
		err := b.Compact(ctx)
		if err != nil {
			return statusOf(err), err // after corruption, everything that could be copied was copied
		}
		return exitOK, nil
	})
	if err != nil {
		return status, err
	}
	after, _, err := diskUsage(dir)
	if err != nil {
		return exitError, err
	}
	return printSizes(out, before, after)
}

func printSizes(out io.Writer, before, after int64) (int, error) {
	if _, err := fmt.Fprintf(out, "%d bytes on disk before, %d now\n", before, after); err != nil {
		return exitError, err
	}
	return exitOK, nil
}

// diskUsage returns the size and the number of the files in dir, without its subdirectories.
func diskUsage(dir string) (size int64, files int, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, 0, err
	}
	for _, entry := range entries {
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) { // the owner of a shared directory has just removed it
			continue
		} else if err != nil {
			return 0, 0, err
		}
		if info.Mode().IsRegular() {
			size += info.Size()
			files++
		}
	}
	return size, files, nil
}
