package repair

import (
	"context"

	"github.com/boursemq/bourse/storage"
)

// OnFS is bourse.Repair on a given file system, for tests that simulate power cuts. shadow returns a view of files whose changes stay in
// memory, and report is a bourse.RepairReport. Package bourse sets OnFS when it is initialized, so that it need not export the function.
var OnFS func(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (report any, err error)
