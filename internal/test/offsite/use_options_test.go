package offsite_test

// Goal: options with which nothing would be backed up are refused. Method: one case for each, which must not touch the bucket.

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/storage"
)

func TestInvalidOptions(t *testing.T) {
	bucket, dir := buckettest.New(), t.TempDir()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
	require.NoError(t, err)
	for name, opts := range map[string]bourse.Options{
		"no directory":      {Offsite: bourse.Offsite{Bucket: bucket}},
		"an engine":         {Engine: e, Offsite: bourse.Offsite{Bucket: bucket}},
		"no bucket":         {Dir: dir, Offsite: bourse.Offsite{Wait: true}},
		"a nil pointer":     {Dir: dir, Offsite: bourse.Offsite{Bucket: (*buckettest.Bucket)(nil)}},
		"negative interval": {Dir: dir, Offsite: bourse.Offsite{Bucket: bucket, Interval: -1}},
		"negative keep":     {Dir: dir, Offsite: bourse.Offsite{Bucket: bucket, Keep: -1}},
	} {
		_, err := bourse.NewBroker(t.Context(), opts)
		require.ErrorIs(t, err, bourse.ErrInvalid, name)
		require.ErrorContains(t, err, "Options.Offsite", name)
	}
	require.ErrorIs(t, bourse.RestoreBucket(t.Context(), dir, nil, time.Time{}), bourse.ErrInvalid)
	require.Empty(t, bucket.TakeRequests())
}

func TestADirectoryIsCheckedBeforeTheBucketIsTouched(t *testing.T) {
	bucket, used, foreign := buckettest.New(), t.TempDir(), t.TempDir()
	owner := open(t, onDisk(used, bucket, true))
	require.NoError(t, os.WriteFile(filepath.Join(foreign, "photo.jpg"), nil, 0o600))
	second := bucket.Connect()
	_, err := bourse.NewBroker(t.Context(), onDisk(used, second, true))
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	_, err = bourse.NewBroker(t.Context(), onDisk(foreign, second, true))
	require.ErrorIs(t, err, bourse.ErrForeignDir)
	require.Empty(t, second.TakeRequests())

	require.NoError(t, owner.Close())
	for _, dir := range []string{used, foreign} {
		err := bourse.RestoreBucket(t.Context(), dir, bucket, time.Time{})
		require.ErrorIs(t, err, bourse.ErrStorage)
		require.ErrorIs(t, err, fs.ErrExist)
	}
}
