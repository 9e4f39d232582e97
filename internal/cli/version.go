package cli

import (
	"io"
	"runtime/debug"
)

// The linker sets these for the archives of a release, which are built before its tags exist. See .ci/archives.
var releaseVersion, releaseCommit string

// version prints the version from the build information.
func version(program string, out, errs io.Writer) int {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return printText(program+", unknown version\n", out, errs)
	}
	if releaseVersion != "" {
		info.Main.Version = releaseVersion
		info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: releaseCommit}}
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
