package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lock/lock/cmd/lock/internal/exit"
)

// completionFlag, as the last argument, asks for the words that may follow.
// Completion scripts that users have installed depend on its name.
const completionFlag = "--generate-shell-completion"

// completionScripts pass only the first argument on, so completing a line can
// never execute it.
var completionScripts = map[string]string{
	"bash": `_lock() { COMPREPLY=($(compgen -W "$(lock "${COMP_WORDS[1]}" %s)" -- "$2")); }
complete -o default -F _lock lock`,
	"zsh": `#compdef lock
_lock() { compadd -- $(lock "$words[2]" %s) || _files; }
if [[ $funcstack[1] == _lock ]]; then _lock; else compdef _lock lock; fi`,
	"fish": `complete -c lock -a '(lock (commandline -opc)[2] %s)'`,
	"pwsh": `Register-ArgumentCompleter -Native -CommandName lock -ScriptBlock {
  param($word, $line)
  @(lock "$($line.CommandElements[1])" %s) -like "$word*"
}`,
}

func printCompletion(_ context.Context, args []string) error {
	script, ok := completionScripts[args[0]]
	if !ok {
		return exit.Usagef("the shell must be bash, zsh, fish or pwsh")
	}
	_, err := fmt.Println(strings.Replace(script, "%s", completionFlag, 1))
	return err
}

// completions returns the words that may follow args, and whether args asks for
// them.
func (p *parser) completions(args []string) (words []string, ok bool) {
	if len(args) == 0 || args[len(args)-1] != completionFlag {
		return nil, false
	}
	cmd, _ := p.parse(args[:len(args)-1]) // the line is incomplete
	if cmd.name == "run" && len(p.args) > 1 {
		return nil, true // the rest belongs to the command
	}
	if cmd.name == "completion" {
		words = slices.Sorted(maps.Keys(completionScripts))
	}
	for _, c := range p.subcommands() {
		if cmd.name == "" || cmd.name == "help" || cmd.name == c.name {
			words = append(words, c.name)
		}
	}
	for _, f := range slices.Concat(cmd.Flags, p.globalFlags()) {
		words = append(words, "--"+f.Name)
	}
	return words, true
}
