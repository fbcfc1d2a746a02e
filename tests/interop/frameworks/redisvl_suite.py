"""RedisVL's semantic cache: hits within a distance, filters, updates, expiry, and reuse of an existing index."""

from typing import Any

from redisvl.extensions.cache.llm import SemanticCache
from redisvl.query.filter import Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer

from checks import eq, passed, until
from search_fixtures import connect_for_redisvl, cosine_similarity, embed, masters_have_keys, server

QUESTION = "what is the capital of france"
SIMILAR = f"{QUESTION} now"
# The distance between any two of these prompts is 1.
UNRELATED = [letter * 4 for letter in "bdgjkmquvxyz"]


def open_cache(*, overwrite: bool = False) -> SemanticCache:
    return SemanticCache(
        name="answers",
        redis_client=connect_for_redisvl(),
        vectorizer=CustomVectorizer(embed),
        distance_threshold=0.05,
        filterable_fields=[{"name": "user", "type": "tag"}, {"name": "rank", "type": "numeric"}],
        overwrite=overwrite,
    )


def responses(cache: SemanticCache, prompt: str, **options: Any) -> list[str]:
    return [hit["response"] for hit in cache.check(prompt, num_results=5, **options)]


def look_up(cache: SemanticCache) -> None:
    hits = [(hit["response"], round(hit["vector_distance"], 4)) for hit in cache.check(QUESTION, num_results=5)]
    eq(hits, [("Paris", 0), ("Still Paris", round(1 - cosine_similarity(QUESTION, SIMILAR), 4))], "hits by distance")
    eq(responses(cache, SIMILAR), ["Still Paris", "Paris"], "the nearest hit is first")
    eq(responses(cache, QUESTION, distance_threshold=0.01), ["Paris"], "a lower threshold")
    eq(responses(cache, "how tall is everest"), [], "a miss")
    for prompt in UNRELATED:
        eq(responses(cache, prompt), [prompt.upper()], f"the entry {prompt}")
    for expression, wanted in [
        (Tag("user") == "a-1@example", ["Paris"]),
        ((Num("rank") > 2) & (Tag("user") != "nobody"), ["Still Paris"]),
        (Text("response") % "still", ["Still Paris"]),
        (Tag("user") == "nobody", []),
    ]:
        eq(responses(cache, QUESTION, filter_expression=expression), wanted, f"the filter {expression}")


def modify(cache: SemanticCache, key: str) -> None:
    eq(cache.check(QUESTION)[0]["metadata"], {"version": 1}, "the metadata")
    cache.update(key, metadata={"version": 2})
    eq(cache.check(QUESTION)[0]["metadata"], {"version": 2}, "updated metadata")
    cache.drop(keys=[key])
    eq(responses(cache, QUESTION), ["Still Paris"], "a dropped entry")

    key = cache.store("www", "temporary", ttl=3600)
    eq(responses(cache, "www"), ["temporary"], "an entry with a TTL")
    cache.expire(key, 1)
    until(lambda: not responses(cache, "www"), "the entry expires")


def reopen() -> None:
    # RedisVL raises an error unless the schema that it derives from FT.INFO equals its own.
    eq(responses(open_cache(), QUESTION), ["Still Paris"], "an existing index")
    recreated = open_cache(overwrite=True)
    until(lambda: responses(recreated, QUESTION) == ["Still Paris"], "a recreated index covers the existing entries")


def delete(cache: SemanticCache) -> None:
    cache.clear()
    eq(responses(cache, QUESTION), [], "a cleared cache")
    eq(masters_have_keys(), {False}, "clearing leaves no key")
    cache.store(QUESTION, "Paris")
    eq(responses(cache, QUESTION), ["Paris"], "clearing keeps the index")
    cache.delete()
    eq((list(server.execute_command("FT._LIST")), masters_have_keys()), ([], {False}), "no index or key is left")


def main() -> None:
    cache = open_cache()
    key = cache.store(QUESTION, "Paris", metadata={"version": 1}, filters={"user": "a-1@example", "rank": 1})
    cache.store(SIMILAR, "Still Paris", filters={"user": "bob", "rank": 5})
    for prompt in UNRELATED:
        cache.store(prompt, prompt.upper())
    eq(masters_have_keys(), {True}, "every master has entries")
    look_up(cache)
    modify(cache, key)
    reopen()
    delete(cache)
    passed()


main()
