"""``raftkv completion``: completion scripts for bash, zsh and fish, generated from the parser."""

import argparse
from collections.abc import Iterator, Sequence
from functools import partial
from shlex import quote

from raftkv.cli.args import Parser
from raftkv.cli.exits import Exit
from raftkv.cli.parser import Subcommand, build_parser, walk

_BASH = """\
# Usage: source <(raftkv completion bash)
_raftkv() {{
    local place=raftkv found= word
    for word in "${{COMP_WORDS[@]:1:COMP_CWORD-1}}"; do
        case "$place $word" in
            {paths}) place="$place $word" ;;
        esac
    done
    case "$place ${{COMP_WORDS[COMP_CWORD-1]}}" in
{choices}
        *) case "$place" in
{places}
        esac ;;
    esac
    COMPREPLY=($(compgen -W "$found" -- "${{COMP_WORDS[COMP_CWORD]}}"))
}}
complete -o default -F _raftkv raftkv"""

_ZSH = """\
#compdef raftkv
# Usage: source <(raftkv completion zsh), after compinit
_raftkv() {{
    local place=raftkv word
    local -a found
    for word in "${{(@)words[2,CURRENT-1]}}"; do
        case "$place $word" in
            {paths}) place="$place $word" ;;
        esac
    done
    case "$place $words[CURRENT-1]" in
{choices}
        *) case "$place" in
{places}
        esac ;;
    esac
    _describe raftkv found || _files
}}
if [ "$funcstack[1]" = _raftkv ]; then _raftkv "$@"; else compdef _raftkv raftkv; fi"""

_FISH = """\
# Usage: raftkv completion fish | source
function __raftkv_place
    set -l place raftkv
    for word in (commandline -opc)[2..-1]
        contains -- "$place $word" {paths}; and set place "$place $word"
    end
    test "$place" = "$argv"
end"""

_MEMBERS = "raftkv ps 2>/dev/null | awk 'NR > 1 { print $1 }'"
"""The command that lists the local cluster's members, in each of the shells."""


def run(arguments: argparse.Namespace) -> int:
    """Print the completion script for a shell."""
    print(script(arguments.shell, build_parser()))
    return Exit.OK


def subcommand_at(parser: Parser, words: Sequence[str]) -> Subcommand:
    """Return the innermost subcommand that a partial command line names."""
    path: tuple[str, ...] = ()
    if words and words[0] == "help":
        parser, path, words = _help_topics(parser), ("help",), words[1:]
    for word in words:
        if child := parser.subcommands().get(word):
            parser, path = child, (*path, word)
    return Subcommand(path, parser)


def _help_topics(parser: Parser) -> Parser:
    """Return the tree of subcommands without their arguments, which is what can follow ``help``."""
    topics = Parser(description=parser.description)
    topics.overrides = {name: partial(_help_topics, child) for name, child in parser.subcommands().items()}
    return topics


def candidates(command: Subcommand, previous: str) -> list[str]:
    """Return the completions after the word ``previous``: an option's choices, or subcommands and options."""
    for option in command.options:
        if previous in option.option_strings and option.nargs is None:
            return [str(choice) for choice in option.choices or ()]
    fixed = [str(choice) for word in command.positionals for choice in word.choices or ()]
    names = [name for option in _listed(command) for name in option.option_strings if name.startswith("--")]
    return [*command.parser.subcommands(), *fixed, *names, "--help"]


def _listed(command: Subcommand) -> list[argparse.Action]:
    """Return the options that the help lists."""
    return [option for option in command.options if option.help != argparse.SUPPRESS]


def script(shell: str, parser: Parser) -> str:
    """Return the completion script for ``bash``, ``zsh`` or ``fish``."""
    commands = [command for command in walk(parser) if command.path != ("help",)]
    commands += walk(_help_topics(parser), ("help",))
    paths = [quote(_command_line(command)) for command in commands if command.path]
    if shell == "fish":
        return "\n".join([_FISH.format(paths=" ".join(paths)), *_fish_lines(commands)])
    template, places = (_BASH, _bash_places) if shell == "bash" else (_ZSH, _zsh_places)
    return template.format(
        paths="|".join(paths),
        choices="\n".join(_choices(shell, commands)),
        places="\n".join(places(commands)),
    )


def _command_line(command: Subcommand) -> str:
    return " ".join(("raftkv", *command.path))


def _choices(shell: str, commands: list[Subcommand]) -> Iterator[str]:
    """Yield a ``case`` branch for each option that takes a value. Without choices the shell offers files."""
    for command in commands:
        for option in command.options:
            if option.nargs is None:
                names = "|".join(quote(f"{_command_line(command)} {name}") for name in option.option_strings)
                words = " ".join(candidates(command, option.option_strings[0]))
                yield f"        {names}) found={quote(words) if shell == 'bash' else f'({words})'} ;;"


def _bash_places(commands: list[Subcommand]) -> Iterator[str]:
    for command in commands:
        words = " ".join(candidates(command, ""))
        members = f'" $({_MEMBERS})"' if command.takes_member else ""
        yield f"            {quote(_command_line(command))}) found={quote(words)}{members} ;;"


def _zsh_places(commands: list[Subcommand]) -> Iterator[str]:
    for command in commands:
        texts = _help_texts(command)
        words = (quote(f"{name}:{texts.get(name, '')}".rstrip(":")) for name in candidates(command, ""))
        members = f" $({_MEMBERS})" if command.takes_member else ""
        yield f"            {quote(_command_line(command))}) found=({' '.join(words)}{members}) ;;"


def _help_texts(command: Subcommand) -> dict[str, str]:
    """Return the help text of each subcommand and option that can follow."""
    texts = {name: child.description or "" for name, child in command.parser.subcommands().items()}
    return texts | {
        name: str(option.help or "") for option in command.options for name in option.option_strings
    }


def _fish_lines(commands: list[Subcommand]) -> Iterator[str]:
    for command in commands:
        begin = f"complete -c raftkv -n {quote(f'__raftkv_place {_command_line(command)}')}"
        for name, child in command.parser.subcommands().items():
            yield f"{begin} -f -a {name} -d {quote(child.description or '')}"
        if command.takes_member:
            yield f"{begin} -f -a {quote(f'({_MEMBERS})')}"
        for word in command.positionals:
            for choice in word.choices or ():
                yield f"{begin} -f -a {choice}"
        for option in _listed(command):
            names = "".join(
                f" -l {n[2:]}" if n.startswith("--") else f" -s {n[1:]}" for n in option.option_strings
            )
            values = candidates(command, option.option_strings[0]) if option.nargs is None else []
            value = f" -x -a {quote(' '.join(values))}" if values else " -r" if option.nargs is None else ""
            yield f"{begin}{names}{value} -d {quote(str(option.help or ''))}"
