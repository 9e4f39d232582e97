package cli

import (
	"context"
	"sync"
	"time"

	"github.com/boursemq/bourse"
)

// progressInterval is the least time between two reports of a download.
const progressInterval = 2 * time.Second

// meteredBucket reports the progress of a download. A server needs none, since its broker logs the progress of its transfers.
type meteredBucket struct {
	bourse.Bucket
	note func(format string, args ...any) // may be called concurrently

	mu       sync.Mutex // guards the fields below
	objects  int
	bytes    int64
	reported time.Time // or when the download began
}

func (b *meteredBucket) Read(ctx context.Context, name string) ([]byte, error) {
	data, err := b.Bucket.Read(ctx, name)
	if err != nil {
		return nil, err
	}
	if progress, isDue := b.count(len(data)); isDue {
		b.note("downloaded %s", progress)
	}
	return data, nil
}

// count adds an object, and returns the totals if it is time to report them.
func (b *meteredBucket) count(bytes int) (progress string, isDue bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.objects++
	b.bytes += int64(bytes)
	if time.Since(b.reported) < progressInterval {
		return "", false
	}
	b.reported = time.Now()
	return formatBytes(b.bytes) + " in " + counted(b.objects, "object"), true
}
