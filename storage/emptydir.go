package storage

import (
	"slices"
	"strings"
)

// ignoredNames lists the files that operating systems and tools put into directories on their own, and those that keep an empty directory
// in a repository. A directory with nothing else in it counts as empty: Open creates a log in it, Restore restores into it, and both leave
// these files alone. Any other file counts as data. A * matches any ending, and case is ignored.
var ignoredNames = []string{
	// file systems and volumes
	"lost+found", ".snapshot", ".snapshots", ".zfs", "aquota.user", "aquota.group", "System Volume Information",
	".nfs*", ".fuse_hidden*", // files that were removed while they were open
	unfinishedPrefix + "*", // left by a crash while a file was being created, see fs_owner.go
	socketName,
	// trash
	".Trash", ".Trash-*", ".Trashes", "$RECYCLE.BIN", "#recycle", "@Recycle",
	// file managers
	".DS_Store", "._*", ".localized", ".fseventsd", ".Spotlight-V100", ".TemporaryItems", ".DocumentRevisions-V100", ".apdisk",
	"Thumbs.db", "ehthumbs.db", "desktop.ini", ".directory", "@eaDir",
	// repositories
	".gitkeep", ".gitignore", ".gitattributes", ".keep", ".placeholder",
	// backup and synchronization
	"CACHEDIR.TAG", ".nobackup", ".stfolder", ".stignore", ".dropbox", ".dropbox.attr",
}

// isIgnoredName reports whether a file or directory with that name does not count as data.
func isIgnoredName(name string) bool {
	return slices.ContainsFunc(ignoredNames, func(l string) bool {
		if start, any := strings.CutSuffix(l, "*"); any {
			return len(name) > len(start) && strings.EqualFold(name[:len(start)], start)
		}
		return strings.EqualFold(name, l)
	})
}
