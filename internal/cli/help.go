package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// helpWidth is the column at which generated help is wrapped.
const helpWidth = 120

const exitNotes = `The exit status is 0 on success, 1 if corruption was found, and 2 for any other error, for example if the
directory is not a broker's, is in use and not shared, or the command line is invalid.
`

var helpCommand = Command{
	Name:   "help",
	Args:   "[COMMAND]",
	Does:   "explains the commands",
	target: targetNone,
	direct: help,
}

func help(c *call) int {
	switch len(c.args) {
	case 0:
		return c.printText(c.program.overview())
	case 1:
		return c.printHelp(c.args[0])
	}
	return c.exit(exitError, fmt.Errorf("want one command, got %d; usage: %s", len(c.args), c.usage))
}

// asksForHelp reports whether the arguments of a command ask for its help.
func asksForHelp(args []string) bool {
	return len(args) > 0 && (args[0] == "-h" || args[0] == "-help" || args[0] == "--help")
}

// printHelp explains a command, and also its inherited form if it has one.
func (c *call) printHelp(name string) int {
	p := c.program
	command, ok := p.lookup(name, nil)
	if !ok {
		return p.noSuch(name, c.errs)
	}
	r := p.describe(command)
	parts := []string{r.Usage + "\n", r.Name + " " + r.Does + ".\n", flagList(r.Flags), r.More, flagList(r.SharedFlags) + r.SharedMore}
	if inherited, ok := commandNamed(p.inherited, name); ok && command.Run != nil {
		r = p.describe(inherited)
		parts = append(parts, "For a running broker:\n"+flagList(slices.Concat(r.SharedFlags, r.Flags)))
	}
	parts = slices.DeleteFunc(parts, func(part string) bool { return part == "" })
	return c.printText(strings.Join(parts, "\n"))
}

func (p *Program) line(c Command) string {
	return strings.TrimSpace(p.Name + " " + c.Name + " " + c.Args)
}

// overview explains all commands in brief.
func (p *Program) overview() string {
	text := p.Name + " " + p.Does + ".\n\n"
	for _, c := range p.Commands {
		text += "  " + p.line(c) + "\n      " + c.Does + "\n"
	}
	text += p.inheritedNames()
	return text + "\nOptions of the commands for a running broker:\n" + flagList(describeFlags(sharedFlags)) + apiNotes + "\n" + exitNotes
}

// usage returns one line for each command. It is printed after an error.
func (p *Program) usage() string {
	text := "usage: "
	for _, c := range p.Commands {
		text += p.line(c) + "\n       "
	}
	text += p.Name + " -at ADDRESS COMMAND ...  for a running program, instead of DIR; see " + p.Name + " help\n"
	return text + p.inheritedNames()
}

func (p *Program) inheritedNames() string {
	if len(p.inherited) == 0 {
		return ""
	}
	var names []string
	for _, c := range p.inherited {
		names = append(names, c.Name)
	}
	return "\nIt also has these commands of bourse. Those for a running broker take -at ADDRESS in place of DIR.\n" + wrap(" ", names)
}

// noSuch refuses an unknown command and lists the known ones.
func (p *Program) noSuch(name string, errs io.Writer) int {
	_, _ = fmt.Fprintf(errs, "%s: there is no command %.255q\n%s", p.Name, withoutLogins(name), p.usage())
	return exitError
}

// flagList formats options in two columns.
func flagList(flags []FlagReference) (text string) {
	width := 0
	for _, f := range flags {
		width = max(width, len(f.Name+" "+f.Arg))
	}
	for _, f := range flags {
		text += wrap(fmt.Sprintf("  -%-*s ", width, f.Name+" "+f.Arg), strings.Fields(f.Usage))
	}
	return text
}

// wrap puts words behind head, and indents further lines by the width of head.
func wrap(head string, words []string) (text string) {
	line := head
	for _, word := range words {
		if len(line)+len(word) >= helpWidth {
			text += line + "\n"
			line = strings.Repeat(" ", len(head))
		}
		line += " " + word
	}
	return text + line + "\n"
}

func (c *call) printText(text string) int {
	if _, err := io.WriteString(c.out, text); err != nil {
		return c.exit(exitError, err)
	}
	return exitOK
}
