package subcommand

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

// bashCompletion completes subcommands and flags, and leaves all other words to the shell, which offers file names.
//
// The scripts list the words themselves. The library's own completion runs the command line with an extra flag, and
// after "--" that would run the command for real.
const bashCompletion = `_offset_sidecar_words() {
  case $1 in
%s  esac
}
_offset_sidecar() {
  local command=offset-sidecar word words current=${COMP_WORDS[COMP_CWORD]}
  COMPREPLY=()
  for word in "${COMP_WORDS[@]:1:$((COMP_CWORD - 1))}"; do
    [ "$word" != -- ] || return 0
    [ -z "$(_offset_sidecar_words "$command $word")" ] || command="$command $word"
  done
  words=$(_offset_sidecar_words "$command")
  if [[ $current == -* || $words != -* ]]; then COMPREPLY=($(compgen -W "$words" -- "$current")); fi
}
complete -o default -F _offset_sidecar offset-sidecar
`

// zshPrelude lets zsh run bashCompletion, also if the user's profile has not started the completion system.
const zshPrelude = `(( $+functions[compdef] )) || { autoload -U compinit && compinit -i; }
autoload -U +X bashcompinit && bashcompinit
`

// Completion implements 'completion'.
func Completion(c *Invocation) error {
	switch shell := strings.Join(c.Args, " "); shell {
	case "fish":
		script, err := c.App.ToFishCompletion()
		fmt.Fprint(c.Stdout, strings.ReplaceAll(script, " -f -l ", " -l ")) // -f would hide file names after a flag
		return err
	case "zsh":
		fmt.Fprint(c.Stdout, zshPrelude)
		fallthrough
	case "bash":
		var cases strings.Builder
		writeCompletionCases(&cases, &cli.Command{Subcommands: c.App.Commands}, c.App.Name)
		fmt.Fprintf(c.Stdout, bashCompletion, &cases)
		return nil
	}
	return exit.UsageError(errors.New("name one shell: bash, zsh or fish, as in 'offset-sidecar completion bash'"))
}

// writeCompletionCases writes a shell case with the possible next words for a command and each of its subcommands.
func writeCompletionCases(w io.Writer, command *cli.Command, path string) {
	var words []string
	for _, sub := range command.Subcommands {
		words = append(words, sub.Name)
		writeCompletionCases(w, sub, path+" "+sub.Name)
	}
	for _, name := range flagNames(command) {
		if name != "help" {
			words = append(words, "--"+name)
		}
	}
	fmt.Fprintf(w, "    %q) echo %q ;;\n", path, strings.Join(append(words, "--help"), " "))
}
