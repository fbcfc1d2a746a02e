"""langgraph-checkpoint-redis: a graph that is interrupted and resumed, its history, and a store with vector search."""

import operator
from typing import Annotated, Any, TypedDict

import langsmith
from langgraph.checkpoint.redis import RedisSaver
from langgraph.checkpoint.redis.shallow import ShallowRedisSaver
from langgraph.graph import END, START, StateGraph
from langgraph.graph.state import CompiledStateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt

from checks import eq, passed
from search_fixtures import connect_for_redisvl, cosine_similarity, embed, server

# Overrides any LANGSMITH_TRACING in the environment.
langsmith.configure(enabled=False)

Saver = RedisSaver | ShallowRedisSaver
FIRST, SECOND = ({"configurable": {"thread_id": name}} for name in ("thread-1:a", "thread-2"))


class State(TypedDict):
    log: Annotated[list[str], operator.add]


def compile_graph(saver: Saver) -> CompiledStateGraph:
    saver.setup()
    graph = StateGraph(State)
    graph.add_node("draft", lambda _: {"log": ["draft"]})
    graph.add_node("review", lambda _: {"log": [interrupt("approve?")]})
    graph.add_edge(START, "draft")
    graph.add_edge("draft", "review")
    graph.add_edge("review", END)
    return graph.compile(checkpointer=saver)


def invoke(graph: CompiledStateGraph, request: State | Command, thread: dict[str, Any]) -> list[str]:
    # By default, two threads race to save a checkpoint and its pending writes. If the checkpoint is saved last,
    # RedisSaver does not report the interrupt, on Redis too.
    return graph.invoke(request, thread, durability="sync")["log"]


def checkpoints(kind: type[Saver], history: list[list[str]]) -> None:
    name = kind.__name__
    graph = compile_graph(kind(redis_client=connect_for_redisvl()))
    for thread, text in ((FIRST, "first"), (SECOND, "second")):
        eq(invoke(graph, {"log": [text]}, thread), [text, "draft"], f"{name}: the state at the interrupt")

    # A new saver has no cache, so the state comes from the server.
    saver = kind(redis_client=connect_for_redisvl())
    graph = compile_graph(saver)
    state = graph.get_state(FIRST)
    eq((state.next, [item.value for item in state.interrupts]), (("review",), ["approve?"]), f"{name}: the interrupt")
    eq(invoke(graph, Command(resume="yes"), FIRST), ["first", "draft", "yes"], f"{name}: a resumed thread")
    eq([state.values["log"] for state in graph.get_state_history(FIRST)], history, f"{name}: the history")

    def steps(**options: Any) -> list[int]:
        return [checkpoint.metadata["step"] for checkpoint in saver.list(FIRST, **options)]

    eq(steps(limit=1), [2], f"{name}: the latest checkpoint")
    eq(steps(filter={"source": "loop"}), [2, 1, 0][: len(history)], f"{name}: a filter on metadata")

    saver.delete_thread(FIRST["configurable"]["thread_id"])
    eq((saver.get_tuple(FIRST), steps()), (None, []), f"{name}: a deleted thread")
    eq(invoke(graph, Command(resume="no"), SECOND), ["second", "draft", "no"], f"{name}: the other thread")

    # Both kinds of saver use the same index names and key prefixes.
    for index in server.execute_command("FT._LIST"):
        server.execute_command("FT.DROPINDEX", index, "DD")


def long_term_memory() -> None:
    index = {"dims": len(embed("")), "embed": lambda texts: [embed(text) for text in texts], "fields": ["text"]}
    store = RedisStore(connect_for_redisvl(), index=index)
    store.setup()
    ada, bob = ("users", "ada"), ("users", "bob")
    store.put(ada, "food", {"text": "soup", "rank": 1})
    store.put(ada, "greeting", {"text": "hello world", "rank": 2})
    store.put(bob, "food", {"text": "sushi", "rank": 3})
    store.put(ada, "food", {"text": "pizza pie", "rank": 4})

    def ranks(namespace: tuple[str, ...], **options: Any) -> list[int]:
        return sorted(item.value["rank"] for item in store.search(namespace, **options))

    eq(store.get(ada, "food").value, {"text": "pizza pie", "rank": 4}, "a replaced item")
    eq((ranks(("users",)), ranks(bob)), ([2, 3, 4], [3]), "the items of a namespace")
    eq(ranks(("users",), filter={"rank": 2}), [2], "a filter on values")
    eq(sorted(store.list_namespaces()), [ada, bob], "the namespaces")
    query = "pizza hut"
    nearest = [(item.value["text"], round(item.score, 4)) for item in store.search(("users",), query=query, limit=2)]
    eq(nearest, [(text, round(cosine_similarity(query, text), 4)) for text in ("pizza pie", "sushi")], "similar items")
    store.delete(ada, "food")
    eq((store.get(ada, "food"), ranks(("users",))), (None, [2, 3]), "a deleted item")


checkpoints(RedisSaver, history=[["first", "draft", "yes"], ["first", "draft"], ["first"], []])
checkpoints(ShallowRedisSaver, history=[["first", "draft", "yes"]])
long_term_memory()
passed()
