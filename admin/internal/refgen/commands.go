package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/cli"
)

// nodeCommands has the table of bourse-node, which is a program of another module. A test there keeps the file current.
const nodeCommands = "replicate/cmd/bourse-node/testdata/commands.json"

// command is a command without what an earlier one on the page has explained already.
type command struct {
	Title, Usage, Does string
	Flags              []cli.FlagReference
	SameFlags          map[string][]string // the names of further flags, by the title of the command that explains them
	Notes              []string            // paragraphs
	SameNotes          []string            // the titles of commands that have further paragraphs
}

func (s *source) commands() (all []command, err error) {
	text, err := os.ReadFile(filepath.Join(s.root, nodeCommands))
	if err != nil {
		return nil, err
	}
	var ofNode []cli.CommandReference
	if err := json.Unmarshal(text, &ofNode); err != nil {
		return nil, err
	}
	flagAt := map[cli.FlagReference]string{}
	noteAt := map[string]string{}
	for _, r := range append(cli.Bourse().Reference(), ofNode...) {
		program, _, _ := strings.Cut(r.Usage, " ")
		c := command{Title: program + " " + r.Name, Usage: r.Usage, Does: r.Does, SameFlags: map[string][]string{}}
		for _, f := range slices.Concat(r.Flags, r.SharedFlags) {
			if title, ok := flagAt[f]; ok {
				c.SameFlags[title] = append(c.SameFlags[title], f.Name)
			} else {
				flagAt[f] = c.Title
				c.Flags = append(c.Flags, f)
			}
		}
		for note := range strings.SplitSeq(r.More+"\n\n"+r.SharedMore, "\n\n") {
			note = strings.Trim(note, "\n")
			title, seen := noteAt[note]
			switch {
			case note == "":
			case !seen:
				noteAt[note] = c.Title
				c.Notes = append(c.Notes, paragraph(note))
			case c.SameFlags[title] == nil && !slices.Contains(c.SameNotes, title):
				c.SameNotes = append(c.SameNotes, title)
			}
		}
		all = append(all, c)
	}
	return all, nil
}

// paragraph turns a paragraph of help into Markdown. One with indented lines is preformatted.
func paragraph(text string) string {
	if strings.Contains("\n"+text, "\n ") {
		return "```text\n" + text + "\n```"
	}
	return markdown(text)
}

// commandLink returns a link to the section of a command.
func commandLink(title string) string {
	return "[`" + title + "`](#" + strings.ReplaceAll(title, " ", "-") + ")"
}
