"""The listing of an API, and the comparison of two listings.

A listing is a set of facts that a program can rely on, such as a signature, a trait implementation or the complete list
of an enum's variants. A change is breaking if it removes a fact. A file has one line per path, followed by its facts.
"""

Listing = set[tuple[str, str]]


def parse(text: str) -> Listing:
    rows = (line.split("\t") for line in text.splitlines())
    return {(path, fact) for path, *facts in rows for fact in facts}


def emit(listing: Listing) -> str:
    return "".join("\t".join([path, *facts]) + "\n" for path, facts in by_path(listing).items())


def by_path(listing: Listing) -> dict[str, list[str]]:
    facts: dict[str, list[str]] = {}
    for path, fact in sorted(listing):
        facts.setdefault(path, []).append(fact)
    return facts


def breaking_changes(released: Listing, current: Listing) -> list[str]:
    added = by_path(current - released)
    return [
        "\n".join(
            [f"BREAKING: {path}", *(f"  - {old}" for old in lost), *(f"  + {new}" for new in added.get(path, []))]
        )
        for path, lost in by_path(released - current).items()
    ]


def accept_additions(released: Listing, accepted: Listing, current: Listing) -> Listing:
    """Accepted items stay listed even if they are gone, because a release may have shipped before it was recorded."""
    return accepted | (current - released)


def unlisted_changes(released: Listing, accepted: Listing, current: Listing) -> list[str]:
    """The differences between the actual and the accepted additions, except for those of `breaking_changes`."""
    broken = by_path(released - current)
    return [
        f"{label}: {path}: {'; '.join(facts)}"
        for label, difference in [("new", current - released - accepted), ("no longer present", accepted - current)]
        for path, facts in by_path(difference).items()
        if path not in broken
    ]
