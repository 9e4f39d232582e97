package cli

import "runtime/debug"

// The linker sets these for the archives of a release, which are built before its tags exist. See .ci/archives.
var releaseVersion, releaseCommit string

var versionCommand = Command{
	Name:   "version",
	Does:   "prints the version",
	target: targetNone,
	direct: version,
}

// version prints the version from the build information.
func version(c *call) int {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return c.printText(c.program.Name + ", unknown version\n")
	}
	if releaseVersion != "" {
		info.Main.Version = releaseVersion
		info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: releaseCommit}}
	}
	return c.printText(c.program.Name + " " + versionOf(info) + "\n")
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
