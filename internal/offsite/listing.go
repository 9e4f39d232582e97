package offsite

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/boursemq/bourse/engine"
)

func errUnsorted() error {
	return engine.Invalid("Offsite.Bucket", "does not list names in ascending order, so the newest state cannot be found")
}

func errOmitted(name string) error {
	return fmt.Errorf("the listing omits %s, which exists; use a store whose listings are complete", name)
}

// nameRange has the names after one and before another.
type nameRange struct{ after, before string }

var everyName = nameRange{before: "\xff"}

// requestListing is request for a listing.
func requestListing[T any](ctx context.Context, c client, prefix string, size int, f func(context.Context) (T, error)) (T, error) {
	t := timingOf(size)
	if c.patient && !t.large {
		t.slow = sync.OnceFunc(func() {
			c.log.Warn("a listing of the bucket is slow, and is waited for; with versioning, let a lifecycle rule remove expired delete markers",
				"prefix", prefix)
		})
	}
	return repeat(ctx, c, "list "+prefix, t, f)
}

// list returns the first names with that prefix and in that range, up to most of them.
func (c client) list(ctx context.Context, prefix string, most int, in nameRange) ([]string, error) {
	return requestListing(ctx, c, prefix, 0, func(ctx context.Context) ([]string, error) { return c.listOnce(ctx, prefix, most, in) })
}

// listOnce is one attempt of list. It must run within a request.
func (c client) listOnce(ctx context.Context, prefix string, most int, in nameRange) (names []string, _ error) {
	for name, err := range c.bucket.List(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		if in.after < name && name < in.before {
			names = append(names, name)
		}
		if len(names) == most || name >= in.before {
			break
		}
	}
	return names, nil
}

const (
	// wholeListingBytes stands for the size of a listing of all objects, of which a busy broker writes almost a million in a day.
	wholeListingBytes = 256 << 20
	// largestPage is more than any store lists at once, so a longer listing shows that the store continues its pages.
	largestPage = 10_000
	// folderBytes has the bytes of the names of virtual hosts' directories, and the slash.
	folderBytes = "-/0123456789ABCDEF_abcdefghijklmnopqrstuvwxyz~"
)

// folderListing is what one listing has shown.
type folderListing struct {
	folders []string
	objects int
}

// listFolders lists the objects that begin with prefix and start, and collects the names between prefix and the next slash.
func (c client) listFolders(ctx context.Context, prefix, start string) (folderListing, error) {
	return requestListing(ctx, c, prefix+start, wholeListingBytes, func(ctx context.Context) (l folderListing, _ error) {
		for object, err := range c.bucket.List(ctx, prefix+start) {
			if err != nil {
				return l, err
			}
			l.objects++
			name, _, isBelow := strings.Cut(strings.TrimPrefix(object, prefix), "/")
			if isBelow && !slices.Contains(l.folders, name) {
				l.folders = append(l.folders, name)
			}
		}
		return l, nil
	})
}

// folders returns the distinct names between prefix and the next slash. The bucket must also have objects outside of prefix, so that its
// whole listing is longer unless the store cuts listings short.
func (c client) folders(ctx context.Context, prefix string) ([]string, error) {
	l, err := c.listFolders(ctx, prefix, "")
	if err != nil || len(l.folders) == 0 || l.objects > largestPage {
		return l.folders, err
	}
	whole, err := c.list(ctx, "", l.objects+1, everyName)
	if err != nil || len(whole) > l.objects {
		return l.folders, err
	}
	return c.completeFolders(ctx, prefix, "", l)
}

// completeFolders adds the folders that begin with start, and follow a listing that was cut short. A Bucket cannot list from a name on, so
// it asks for each beginning that a later name can have.
func (c client) completeFolders(ctx context.Context, prefix, start string, cut folderListing) ([]string, error) {
	folders := cut.folders
	last := folders[len(folders)-1] + "/"
	for i := len(last) - 1; i >= len(start); i-- {
		var found [len(folderBytes)][]string
		var calls []func() error
		for j, b := range []byte(folderBytes) {
			if b <= last[i] {
				continue
			}
			calls = append(calls, func() error {
				later := last[:i] + string(b)
				l, err := c.listFolders(ctx, prefix, later)
				found[j] = l.folders
				if err == nil && len(l.folders) > 0 && l.objects >= cut.objects {
					found[j], err = c.completeFolders(ctx, prefix, later, l)
				}
				return err
			})
		}
		if err := inParallel(calls...); err != nil {
			return nil, err
		}
		folders = append(folders, slices.Concat(found[:]...)...)
	}
	return folders, nil
}
