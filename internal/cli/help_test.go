package cli

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Help that was asked for goes to stdout, with exit status 0.
func TestHelp(t *testing.T) {
	for _, args := range [][]string{{"help"}, {"-h"}, {"-help"}, {"--help"}} {
		status, out, errs := bourseOn(args...)
		require.Equal(t, exitOK, status, args)
		require.Empty(t, errs, args)
		for _, v := range Bourse().Reference() {
			require.Contains(t, out, v.Usage, args)
		}
	}
	for _, v := range Bourse().Reference() {
		for _, args := range [][]string{{"help", v.Name}, {"--help", v.Name}} {
			status, out, errs := bourseOn(args...)
			require.Equal(t, exitOK, status, args)
			require.Empty(t, errs, args)
			require.True(t, strings.HasPrefix(out, v.Usage+"\n"), out)
			require.Contains(t, out, v.Does)
		}
		if v.Name == "help" || v.Name == "version" {
			continue
		}
		status, out, errs := bourseOn(v.Name, "-h")
		require.Equal(t, exitOK, status, v.Name)
		require.Empty(t, errs, v.Name)
		require.Contains(t, out, v.Does)
	}
	_, out, _ := bourseOn("help", "dump")
	for _, name := range []string{"-queue", "-state", "-limit"} {
		require.Contains(t, out, name)
	}
}

func TestVersion(t *testing.T) {
	for _, arg := range []string{"version", "-version", "--version"} {
		status, out, errs := bourseOn(arg)
		require.Equal(t, exitOK, status, arg)
		require.Empty(t, errs, arg)
		require.True(t, strings.HasPrefix(out, "bourse ") && strings.Contains(out, "go1."), out)
	}
	info := &debug.BuildInfo{GoVersion: "go1.26.0", Main: debug.Module{Version: "v0.1.0"}}
	require.Equal(t, "v0.1.0, go1.26.0", versionOf(info))
	info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.modified", Value: "true"}}
	require.Equal(t, "v0.1.0, commit abc with changes, go1.26.0", versionOf(info))
}

// An unknown command is answered with the list of commands.
func TestNoSuchCommand(t *testing.T) {
	for _, args := range [][]string{{"mend"}, {"help", "mend"}, {"--check"}, {"mend", "-queue"}} {
		status, out, errs := bourseOn(args...)
		require.Equal(t, exitError, status, args)
		require.Empty(t, out, args)
		require.Contains(t, errs, "there is no command", args)
		for _, v := range Bourse().Reference() {
			require.Contains(t, errs, v.Usage, args)
		}
	}
	status, _, errs := bourseOn("help", "check", "stats")
	require.Equal(t, exitError, status)
	require.Contains(t, errs, "want one command")
}
