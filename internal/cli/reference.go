package cli

import (
	"fmt"
	"strings"
	"time"
)

// CommandReference describes a command, for its help and for the manual.
type CommandReference struct {
	Name  string
	Usage string // the command line, with the name of the program
	Does  string
	Flags []FlagReference `json:",omitempty"`
	More  string          `json:",omitempty"`

	// These are the same for all commands that reach a broker in the same way.
	SharedFlags []FlagReference `json:",omitempty"`
	SharedMore  string          `json:",omitempty"`
}

// FlagReference describes an option.
type FlagReference struct {
	Name     string
	Arg      string `json:",omitempty"`
	Usage    string // with the default
	Variable string `json:",omitempty"` // the environment variable that can set it
}

// Reference describes p.Commands.
func (p *Program) Reference() (all []CommandReference) {
	for _, c := range p.Commands {
		all = append(all, p.describe(c))
	}
	return all
}

func (p *Program) describe(c Command) CommandReference {
	shared, sharedMore := c.target.help()
	return CommandReference{
		Name: c.Name, Usage: p.line(c), Does: c.Does, Flags: describeFlags(c.Flags), More: c.More,
		SharedFlags: describeFlags(shared), SharedMore: sharedMore,
	}
}

func describeFlags(flags []Flag) (all []FlagReference) {
	for _, f := range flags {
		r := FlagReference{Name: f.Name, Arg: f.Arg, Usage: f.Usage}
		if text := defaultText(f.Default); text != "" && !strings.Contains(f.Usage, "default") {
			r.Usage += "; default " + text
		}
		if f.fromEnvironment {
			r.Variable = variableOf(f.Name)
		}
		all = append(all, r)
	}
	return all
}

var zeroUnits = strings.NewReplacer("h0m0s", "h", "m0s", "m")

// defaultText returns a default as a user would type it, or "" for a zero value.
func defaultText(value any) string {
	switch v := value.(type) {
	case repeated:
		return ""
	case time.Duration:
		value = zeroUnits.Replace(v.String())
	}
	text := fmt.Sprint(value)
	if text == "0" || text == "0s" || text == "false" {
		return ""
	}
	return text
}
