package cli

import (
	"errors"
	"strings"
)

// clientCommand returns the command of bourse that a Program runs for a command line, or nil. So one binary suffices in a container.
// Where both have a command of that name, -at chooses that of bourse.
func (p *Program) clientCommand(name string, args []string) func(*call) error {
	switch {
	case remoteMaintenance[name] != nil && usesAPI(args):
		return remoteMaintenance[name]
	case p.ownCommand(name).Run != nil:
		return nil
	case remoteMaintenance[name] != nil:
		return func(*call) error { return errors.New("name a running broker with -at HOST:PORT") }
	case apiCommands[name] != nil:
		return apiCommands[name]
	}
	return standaloneCommands[name]
}

// command returns the texts of a command of the program or of bourse. Name is empty if there is no such command.
func (p *Program) command(name string) Command {
	if own := p.ownCommand(name); own.Run != nil || p.clientCommand(name, nil) == nil {
		return own
	}
	v := helpFor(name)
	return Command{Name: name, Args: v.args, Does: v.does, More: strings.TrimPrefix(v.details(), "\n")}
}

// clientOverview lists the commands of bourse that the program has.
func (p *Program) clientOverview() string {
	const width = 100
	text := "It also has these commands of bourse. Those for a running broker take -at ADDRESS in place of DIR.\n"
	line := " "
	for _, v := range helpTexts {
		if p.clientCommand(v.name, []string{"-at"}) == nil {
			continue
		}
		if len(line)+len(v.name) >= width {
			text += line + "\n"
			line = " "
		}
		line += " " + v.name
	}
	return text + line + "\n"
}
