package cli

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

const variablePrefix = "BOURSE_"

// variableOf returns the environment variable for an option: BOURSE_FOO_BAR for -foo-bar.
func variableOf(option string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
}

// environment tracks the options of a command that can come from environment variables.
type environment struct {
	options []string // those that can
	taken   []string // after parse, those that do
}

// optionNames returns the options that are defined so far, in sorted order.
func (c *call) optionNames() (names []string) {
	c.flags.VisitAll(func(f *flag.Flag) { names = append(names, f.Name) })
	return names
}

// readEnvironment sets the options that the command line has left out from their variables, so that they count as given. An option that
// may be repeated takes one value from each line.
func (c *call) readEnvironment() error {
	for _, option := range c.environment.options {
		text := strings.TrimSpace(os.Getenv(variableOf(option)))
		if text == "" || c.given(option) {
			continue
		}
		values := []string{text}
		if _, single := c.flags.Lookup(option).Value.(flag.Getter); !single {
			values = strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
		}
		for _, value := range values {
			if err := c.flags.Set(option, value); err != nil {
				return fmt.Errorf("invalid value %.64q in %s, for -%s: %w; see %s help %s", value, variableOf(option), option, err,
					c.program.Name, c.name)
			}
		}
		c.environment.taken = append(c.environment.taken, option)
	}
	return nil
}

var optionInText = regexp.MustCompile(`(?:^|[\s(])-([a-z][a-z0-9]*(?:-[a-z0-9]+)*)`)

// explain adds to the text of an error the variables that have set the options which it names.
func (e environment) explain(text string) string {
	var notes []string
	for _, match := range optionInText.FindAllStringSubmatch(text, -1) {
		option := match[1]
		note := "-" + option + " comes from " + variableOf(option)
		if slices.Contains(e.taken, option) && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	if notes == nil {
		return text
	}
	return text + " (" + strings.Join(notes, ", ") + ")"
}

// serviceVariable matches the settings that Kubernetes gives each container for a Service whose name begins with "bourse". The one that
// ends in PORT is a URL, unlike that of a user who has guessed BOURSE_HTTP_PORT.
var serviceVariable = regexp.MustCompile(`^BOURSE_(\w+_)?(SERVICE_(HOST|PORT\w*)=|PORT_\d+_\w+=|PORT=\w+://)`)

// knownVariables returns the variables that mean something to the command, in sorted order.
func (e environment) knownVariables() []string {
	known := []string{tokenSource.variable, "BOURSE_HEADER"} // of the other commands, which may run in the same container
	for _, option := range e.options {
		known = append(known, variableOf(option))
		if name, ok := strings.CutSuffix(option, "-file"); ok { // see credentialSource
			known = append(known, variableOf(name))
		}
	}
	slices.Sort(known)
	return known
}

// unknownVariables returns the other variables with our prefix.
func (e environment) unknownVariables(environ []string) (unknown []string) {
	known := e.knownVariables()
	for _, setting := range environ {
		name, value, _ := strings.Cut(setting, "=")
		if strings.HasPrefix(name, variablePrefix) && value != "" && !slices.Contains(known, name) && !serviceVariable.MatchString(setting) {
			unknown = append(unknown, name)
		}
	}
	return unknown
}

// warnOfUnknownVariables prints no values, since a misspelled variable may hold a secret.
func (c *call) warnOfUnknownVariables() {
	if unknown := c.environment.unknownVariables(os.Environ()); unknown != nil {
		c.note("warning: %s %s does not know the environment variable %s; it knows %s", c.program.Name, c.name,
			strings.Join(unknown, " or "), strings.Join(c.environment.knownVariables(), ", "))
	}
}
