/**
 * `tailrace completion`: the completion scripts for shells. The scripts list no commands or flags. They pass the
 * command line to `tailrace __complete` (`completion.ts`), so they keep working after an upgrade.
 * @module
 */
import { Argument, type Command } from "commander";
import { subcommand } from "./common/declare.ts";
import { standardOutput } from "./common/output.ts";

const scripts = {
  // Pass the whole line: bash splits COMP_WORDS at ":" and "=", which occur in URLs.
  bash: `_tailrace() {
  local kind word rest
  COMPREPLY=()
  {
    read -r kind
    while IFS=$'\\t' read -r word rest; do COMPREPLY+=("$word"); done
  } < <("\${1/#\\~/$HOME}" __complete "\${COMP_LINE:0:COMP_POINT}" "$COMP_LINE" 2>/dev/null)
  if [[ $kind == files ]]; then compopt -o default 2>/dev/null; fi
  return 0
}
complete -F _tailrace tailrace
`,
  zsh: `#compdef tailrace
_tailrace() {
  local -a lines
  lines=("\${(@f)$(\${~words[1]} __complete "\${words[1,CURRENT-1]} $PREFIX" "$words" 2>/dev/null)}")
  compset -P '--[^=]#='
  if [[ $lines[1] == files ]]; then
    _files
  else
    lines=("\${(@)\${(@)lines[2,-1]}/$'\\t'/:}")
    _describe tailrace lines
  fi
}
if [[ $funcstack[1] == _tailrace ]]; then _tailrace "$@"; else compdef _tailrace tailrace; fi
`,
  fish: `function __tailrace_complete
    set -l program (commandline -opc)[1]
    set -l lines ($program __complete (commandline -cp | string collect) 2>/dev/null)
    set -l flag (string match -r -- '^--[^=]+=' (commandline -ct))
    set -l words $lines[2..]
    if test "$lines[1]" = files
        set words (__fish_complete_path (string replace -r -- '^--[^=]+=' '' (commandline -ct)))
    end
    for word in $words
        printf '%s%s\\n' "$flag" $word
    end
end
complete -c tailrace -f -a '(__tailrace_complete)'
`,
};

export function addCompletion(program: Command): void {
  subcommand(program, "completion", {
    summary: "print a completion script for bash, zsh or fish",
    description: `
      Prints a script that lets a shell complete commands, flags, flag values and stream names. Stream names are fetched
      with the server and credentials given on the command line or in the environment.`,
    examples: [
      'eval "$(tailrace completion bash)"    in ~/.bashrc',
      "source <(tailrace completion zsh)     in ~/.zshrc, after compinit",
      "tailrace completion fish > ~/.config/fish/completions/tailrace.fish",
    ],
  })
    .addArgument(new Argument("<shell>", "the shell to print the script for").choices(Object.keys(scripts)))
    .action((shell: keyof typeof scripts) => standardOutput().write(scripts[shell]));
}
