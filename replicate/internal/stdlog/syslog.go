//go:build !windows && !plan9

package stdlog

import _ "log/syslog" // the last import of capnslog to be initialized
