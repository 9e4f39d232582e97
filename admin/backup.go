package admin

import (
	"fmt"
	"net/http"
	"time"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
)

// backupStallLimit ends a backup whose client has stopped reading, since the broker frees no log that the backup still needs.
const backupStallLimit = 5 * time.Minute

// getBackup streams outside requestTimeout. View.check has refused a user who may not read every queue.
func (s *server) getBackup(*request) (any, error) {
	if !s.opts.Backup {
		return nil, apierror.New("denied", "this handler serves no backups: set admin.Options.Backup, or for bourse serve use -at HOST:PORT")
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		out := &backupResponse{w: w, system: clock.New(nil, nil), identity: backend.PartsOf(s.b).Backend.Identity}
		if r.Method == http.MethodHead {
			out.begin()
			return
		}
		err := s.b.Backup(r.Context(), out)
		switch {
		case err == nil:
		case out.begun:
			backend.PartsOf(s.b).Log.Warn("a backup over HTTP has failed", "err", err)
			panic(http.ErrAbortHandler) // Otherwise the client could mistake the partial response for a complete one.
		default:
			writeError(w, err)
		}
	}), nil
}

// backupResponse sends its header with the first bytes, so that an error before them can still be the response.
type backupResponse struct {
	w        http.ResponseWriter
	system   *clock.Keeper // sockets do not follow the broker's clock
	identity func() backend.Identity
	begun    bool
}

func (b *backupResponse) begin() {
	b.begun = true
	b.w.Header().Set("Content-Type", "application/x-tar")
	b.w.Header().Set("Content-Disposition", `attachment; filename="bourse-backup.tar"`)
	if id := b.identity().ID; id != 0 {
		b.w.Header().Set("Bourse-Broker", fmt.Sprintf("%016x", id))
	}
}

// Write also replaces the WriteTimeout of the server, which a large backup would exceed.
func (b *backupResponse) Write(p []byte) (int, error) {
	if !b.begun {
		b.begin()
	}
	// A server that cannot set deadlines keeps its own.
	_ = http.NewResponseController(b.w).SetWriteDeadline(b.system.Shown().Add(backupStallLimit))
	return b.w.Write(p)
}
