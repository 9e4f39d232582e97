package s3bucket

import (
	"context"
	"errors"
	"iter"
	"strings"

	"github.com/minio/minio-go/v7"
)

// firstPageNames is the size of a listing's first page, beyond which a broker seldom reads. Expired links sort after all others, so on a
// bucket with versioning the store would scan their delete markers, perhaps millions, to fill a page of the usual 1,000.
const firstPageNames = 32

// firstPageOf returns the size of the first page. The lease has only two entries before its delete markers, and a broker reads one.
func firstPageOf(prefix string) int {
	if strings.HasSuffix(prefix, "lease/") {
		return 1
	}
	return firstPageNames
}

var errListingRepeats = errors.New("the listing repeats names or is not sorted: bourse needs a store that can continue a long listing")

// List reads a short page, then the whole listing, and that again with version 1 of ListObjects if the store cannot continue version 2.
// Each pass begins at the first name, since not all stores support start-after.
func (b *bucket) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		l := listing{bucket: b, prefix: prefix, yield: yield}
		more, err := l.pass(ctx, minio.ListObjectsOptions{MaxKeys: firstPageOf(prefix)})
		if more {
			_, err = l.pass(ctx, minio.ListObjectsOptions{})
		}
		if needsVersion1(err) {
			_, err = l.pass(ctx, minio.ListObjectsOptions{UseV1: true})
		}
		if err != nil {
			yield("", b.outcome(ctx, "list", prefix, err))
		}
	}
}

// needsVersion1 reports whether the store lacks ListObjectsV2, or has cut a page without a token. minio-go discards such a page, and
// returns that code without a status.
func needsVersion1(err error) bool {
	return isNotImplemented(err) || minio.ToErrorResponse(err).Code == minio.NotImplemented
}

// listing is one call of List.
type listing struct {
	bucket *bucket
	prefix string
	yield  func(string, error) bool
	last   string // the key that the passes have reached
}

// pass yields the names after those of the earlier passes. It reports whether it has stopped because it has read opts.MaxKeys.
func (l *listing) pass(ctx context.Context, opts minio.ListObjectsOptions) (more bool, _ error) {
	b := l.bucket
	opts.Prefix = b.prefix + l.prefix
	opts.Recursive = true
	opts.FetchOwner = new(false)
	count, previous, caughtUp := 0, "", false
	for object := range b.client.ListObjectsIter(ctx, b.bucket, opts) {
		if object.Err != nil {
			return false, object.Err
		}
		if opts.UseV1 && object.Key <= previous { // minio-go would ask for ever if the store ignores the marker
			return false, errListingRepeats
		}
		previous = object.Key
		caughtUp = caughtUp || object.Key > l.last
		if !caughtUp {
			continue
		}
		l.last = object.Key
		isFolder := strings.HasSuffix(object.Key, "/") // as a web console creates them
		if !isFolder && !l.yield(strings.TrimPrefix(object.Key, b.prefix), nil) {
			return false, nil
		}
		count++
		if count == opts.MaxKeys {
			return true, nil
		}
	}
	return false, ctx.Err() // minio-go ends a canceled listing as if it were complete
}
