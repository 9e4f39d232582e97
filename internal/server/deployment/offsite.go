package deployment

import (
	"context"
	"iter"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/offsite"
)

// vhostBucket is the part of a bucket that belongs to one virtual host. A bucket is laid out like the data directory: "/" has its top, and
// each other virtual host has the prefix vhosts/NAME/, with the name of its directory.
type vhostBucket struct {
	whole  bourse.Bucket
	prefix string
}

func bucketOf(whole bourse.Bucket, dirName string) bourse.Bucket {
	return vhostBucket{whole: whole, prefix: vhostsDir + "/" + dirName + "/"}
}

// underLeaseOf returns the context with which a virtual host shares the lease or the heartbeat of root, so that all of them change their
// owner together. If another process has the directory of root, the virtual host gets one of its own.
func underLeaseOf(ctx context.Context, root *bourse.Broker) context.Context {
	type coverer interface {
		CoverBucket(context.Context) context.Context
	}
	if own, ok := backend.PartsOf(root).Backend.(coverer); ok {
		return own.CoverBucket(ctx)
	}
	return ctx
}

func (b vhostBucket) Create(ctx context.Context, name string, data []byte) error {
	return b.whole.Create(ctx, b.prefix+name, data)
}

func (b vhostBucket) Read(ctx context.Context, name string) ([]byte, error) {
	return b.whole.Read(ctx, b.prefix+name)
}

func (b vhostBucket) Delete(ctx context.Context, name string) error {
	return b.whole.Delete(ctx, b.prefix+name)
}

func (b vhostBucket) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for name, err := range b.whole.List(ctx, b.prefix+prefix) {
			if !yield(strings.TrimPrefix(name, b.prefix), err) {
				return
			}
		}
	}
}

// RestoreBucket calls restore for each virtual host in a bucket, including those that no file names any more. As with Restore, a broker can
// open dir only when all are there.
func RestoreBucket(ctx context.Context, dir string, b bourse.Bucket, restore func(Directory, bourse.Bucket) error) error {
	others, err := offsite.Folders(ctx, b, vhostsDir+"/")
	if err != nil {
		return err
	}
	others = slices.DeleteFunc(others, func(name string) bool { return !validDirName.MatchString(name) })
	if len(others) == 0 {
		return restore(Directory{VHost: "/", Path: dir}, b)
	}
	return restoreStaged(dir, func(staging string) error {
		if err := restore(Directory{VHost: "/", Path: staging}, b); err != nil {
			return err
		}
		for _, name := range others {
			d := Directory{VHost: vhostOf(name), Path: filepath.Join(staging, vhostsDir, name)}
			if err := restore(d, bucketOf(b, name)); err != nil {
				return inVHost(d.VHost, err)
			}
		}
		return nil
	})
}
