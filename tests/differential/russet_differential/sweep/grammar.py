"""Generates requests from the arguments that COMMAND DOCS declares: options in every order, and repeated."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from russet_bench.client import Client

Words: TypeAlias = tuple[bytes, ...]
# Returns the first or second sample value of an argument.
Sampler: TypeAlias = Callable[["Argument", int], bytes]

# A form departs from the shortest request in at most this many choices.
CHOICES_MAX = 2


@dataclass(frozen=True)
class Argument:
    name: str
    type: str
    token: bytes | None
    flags: frozenset[bytes]
    children: tuple["Argument", ...]


@dataclass(frozen=True)
class Declaration:
    group: str
    arguments: tuple[Argument, ...]


@dataclass(frozen=True)
class Part:
    """An option with its value, or a positional value."""

    words: Words
    is_option: bool


Form: TypeAlias = tuple[Part, ...]


def declarations(client: Client) -> dict[str, Declaration]:
    """The server's commands and subcommands, by names such as `get` and `client|list`."""
    found = {}
    pending = list(_map(client.call("COMMAND", "DOCS")).items())
    for name, reply in pending:
        docs = _map(reply)
        pending += _map(docs.get(b"subcommands", [])).items()
        if b"subcommands" not in docs:
            found[name.decode().lower()] = Declaration(docs[b"group"].decode(), _arguments(docs))
    return found


def requests(arguments: Sequence[Argument], sample: Sampler) -> Iterator[Words]:
    """The declared forms, each with an option moved, and the short ones with a further or repeated option."""
    forms = list(_sequence(arguments, sample, 0, CHOICES_MAX))
    further = dict.fromkeys(
        form[start:end] for form, _ in _sequence(arguments, sample, 1, 1) for start, end in _option_runs(form)
    )
    for form, choices in forms:
        yield _words(form)
        for start, end in _option_runs(form):
            rest = form[:start] + form[end:]
            for position in range(len(rest) + 1) if choices < CHOICES_MAX else (max(start - 1, 0), len(rest)):
                yield _words(rest[:position] + form[start:end] + rest[position:])
        if choices < CHOICES_MAX:
            ends = [end for _, end in _option_runs(form)]
            for run in further:
                for position in dict.fromkeys([*ends[-2:], len(form)]):
                    yield _words(form[:position] + run + form[position:])


def simple_requests(arguments: Sequence[Argument], sample: Sampler) -> Iterator[Words]:
    """The shortest form, and those with one other choice."""
    return declared_requests(arguments, sample, 1)


def declared_requests(arguments: Sequence[Argument], sample: Sampler, choices_max: int) -> Iterator[Words]:
    """The forms with up to so many choices, with their options in the declared order."""
    return (_words(form) for form, _ in _sequence(arguments, sample, 0, choices_max))


def _option_runs(form: Form) -> Iterator[tuple[int, int]]:
    """The ranges of one or two parts that begin with an option."""
    for start, part in enumerate(form):
        if part.is_option:
            yield from ((start, end) for end in (start + 1, start + 2) if end <= len(form))


def _sequence(arguments: Sequence[Argument], sample: Sampler, nth: int, budget: int) -> Iterator[tuple[Form, int]]:
    """The forms of consecutive arguments, each with the number of its choices."""
    if not arguments:
        yield (), 0
        return
    for head, choices in _forms(arguments[0], sample, nth, budget):
        for tail, more in _sequence(arguments[1:], sample, nth, budget - choices):
            yield head + tail, choices + more


def _forms(argument: Argument, sample: Sampler, nth: int, budget: int) -> Iterator[tuple[Form, int]]:
    """A variadic argument has two values, except that a variadic choice has one."""
    cost = int(b"optional" in argument.flags)
    if cost:
        yield (), 0
    if cost > budget:
        return
    is_double = b"multiple" in argument.flags and b"multiple_token" not in argument.flags and argument.type != "oneof"
    firsts, seconds = (_bodies(argument, sample, (nth + copy) % 2, budget - cost) for copy in (0, 1))
    for (first, choices), (second, _) in zip(firsts, seconds, strict=True):
        body = first + second if is_double else first
        yield (body if argument.token is None else (Part((argument.token, *_words(body)), True),), cost + choices)


def _bodies(argument: Argument, sample: Sampler, nth: int, budget: int) -> Iterator[tuple[Form, int]]:
    if argument.type == "pure-token":
        yield (), 0
    elif argument.type == "block":
        yield from _sequence(argument.children, sample, nth, budget)
    elif argument.type == "oneof":
        for number, child in enumerate(argument.children):
            cost = int(number > 0 and b"optional" not in argument.flags and b"optional" not in child.flags)
            if cost <= budget:
                yield from ((form, cost + more) for form, more in _forms(child, sample, nth, budget - cost))
    else:
        yield (Part((sample(argument, nth),), False),), 0


def _words(form: Form) -> Words:
    return tuple(word for part in form for word in part.words)


def _arguments(docs: dict[bytes, Any]) -> tuple[Argument, ...]:
    return tuple(
        Argument(
            fields[b"name"].decode().lower(),
            fields[b"type"].decode(),
            fields.get(b"token"),
            frozenset(fields.get(b"flags", [])),
            _arguments(fields),
        )
        for fields in map(_map, docs.get(b"arguments", []))
    )


def _map(reply: Any) -> dict[bytes, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))
