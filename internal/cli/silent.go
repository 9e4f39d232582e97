package cli

import "log/slog"

// silent is the logger of all commands but serve. They print their own results and errors.
var silent = slog.New(slog.DiscardHandler)
