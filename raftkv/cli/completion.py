"""``raftkv completion``: completion scripts for bash, zsh and fish, generated from the parser."""

from collections.abc import Iterator
from shlex import quote

from raftkv.cli.tree import Verb, candidates, walk
from raftkv.cli.words import Parser

_BASH = """\
# To use it: source <(raftkv completion bash)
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
# To use it: source <(raftkv completion zsh), behind compinit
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
# To use it: raftkv completion fish | source
function __raftkv_place
    set -l place raftkv
    for word in (commandline -opc)[2..-1]
        contains -- "$place $word" {paths}; and set place "$place $word"
    end
    test "$place" = "$argv"
end"""


def script(shell: str, parser: Parser) -> str:
    """Return the completion script for ``bash``, ``zsh`` or ``fish``."""
    verbs = list(walk(parser))
    paths = [quote(_place(verb)) for verb in verbs if verb.path]
    if shell == "fish":
        return "\n".join([_FISH.format(paths=" ".join(paths)), *_fish_lines(verbs)])
    template, places = (_BASH, _bash_places) if shell == "bash" else (_ZSH, _zsh_places)
    return template.format(
        paths="|".join(paths), choices="\n".join(_choices(shell, verbs)), places="\n".join(places(verbs))
    )


def _place(verb: Verb) -> str:
    return " ".join(("raftkv", *verb.path))


def _choices(shell: str, verbs: list[Verb]) -> Iterator[str]:
    """Yield a ``case`` branch for each option that takes a value. Without choices the shell offers files."""
    for verb in verbs:
        for option in verb.options:
            if option.nargs is None:
                names = "|".join(quote(f"{_place(verb)} {name}") for name in option.option_strings)
                words = " ".join(candidates(verb, option.option_strings[0]))
                yield f"        {names}) found={quote(words) if shell == 'bash' else f'({words})'} ;;"


def _bash_places(verbs: list[Verb]) -> Iterator[str]:
    for verb in verbs:
        yield f"            {quote(_place(verb))}) found={quote(' '.join(candidates(verb, '')))} ;;"


def _zsh_places(verbs: list[Verb]) -> Iterator[str]:
    for verb in verbs:
        texts = _texts(verb)
        words = (quote(f"{name}:{texts.get(name, '')}".rstrip(":")) for name in candidates(verb, ""))
        yield f"            {quote(_place(verb))}) found=({' '.join(words)}) ;;"


def _texts(verb: Verb) -> dict[str, str]:
    """Return the help text of each subcommand and option that can follow."""
    texts = {name: inner.description or "" for name, inner in verb.parser.verbs().items()}
    return texts | {name: str(option.help or "") for option in verb.options for name in option.option_strings}


def _fish_lines(verbs: list[Verb]) -> Iterator[str]:
    for verb in verbs:
        begin = f"complete -c raftkv -n {quote(f'__raftkv_place {_place(verb)}')}"
        for name, inner in verb.parser.verbs().items():
            yield f"{begin} -f -a {name} -d {quote(inner.description or '')}"
        for word in verb.others:
            for choice in word.choices or ():
                yield f"{begin} -f -a {choice}"
        for option in verb.options:
            names = "".join(
                f" -l {n[2:]}" if n.startswith("--") else f" -s {n[1:]}" for n in option.option_strings
            )
            values = candidates(verb, option.option_strings[0]) if option.nargs is None else []
            value = f" -x -a {quote(' '.join(values))}" if values else " -r" if option.nargs is None else ""
            yield f"{begin}{names}{value} -d {quote(str(option.help or ''))}"
