package cli

import (
	"io"
	"runtime/debug"
)

// version prints the version from the build information.
func version(program string, out, errs io.Writer) int {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return printText(program+", unknown version\n", out, errs)
	}
	return printText(program+" "+versionOf(info)+"\n", out, errs)
}

func versionOf(info *debug.BuildInfo) string {
	text := info.Main.Version
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if commit := settings["vcs.revision"]; commit != "" {
		text += ", commit " + commit
		if settings["vcs.modified"] == "true" {
			text += " with changes"
		}
	}
	return text + ", " + info.GoVersion
}
