package replicate

import "github.com/boursemq/bourse/replicate/internal/datadir"

// ErrDamaged says that the data of a node is corrupt or missing, so that it must not vote. Usually such a node rejoins by itself. Start
// returns ErrDamaged if it cannot: with Config.NoRejoin or Config.KeepDamaged, or with fewer than three members. It matches
// bourse.ErrStorage.
var ErrDamaged = datadir.ErrCorrupt

// ErrRemoved is the error of Start for the directory of a node that was removed from its cluster, if Config.NoRejoin is set. It
// matches bourse.ErrForeignDir.
var ErrRemoved = datadir.ErrRemoved
