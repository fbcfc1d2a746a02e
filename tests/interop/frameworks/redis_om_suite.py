"""redis-om: hash and JSON models, found by tags, ranges, text, position and vectors."""

import os
import struct
from collections.abc import Iterable
from datetime import datetime

from checks import URL, eq, passed, raises, until
from search_fixtures import IS_CLUSTER, connect, masters_have_keys, server

# Read on import. Embedded models and the migrator would otherwise connect to port 6379.
os.environ["REDIS_OM_URL"] = URL

from redis_om import (
    Coordinates,
    EmbeddedJsonModel,
    Field,
    FindQuery,
    GeoFilter,
    HashModel,
    JsonModel,
    KNNExpression,
    Migrator,
    NotFoundError,
    VectorFieldOptions,
)

COUNT = 12
VECTOR = VectorFieldOptions.flat(
    type=VectorFieldOptions.TYPE.FLOAT32, dimension=2, distance_metric=VectorFieldOptions.DISTANCE_METRIC.L2
)
client = connect(decode_responses=True)


class Customer(HashModel, index=True):
    name: str = Field(index=True)
    age: int = Field(index=True, sortable=True)
    bio: str = Field(index=True, full_text_search=True)
    joined: datetime = Field(index=True)

    class Meta:
        database = client


class Address(EmbeddedJsonModel, index=True):
    city: str = Field(index=True)


class Person(JsonModel, index=True):
    name: str = Field(index=True, sortable=True)
    email: str = Field(index=True)
    age: int = Field(index=True, sortable=True)
    active: bool = Field(index=True)
    skills: list[str] = Field(index=True)
    address: Address
    position: Coordinates = Field(index=True)
    embedding: list[float] = Field([], vector_options=VECTOR)
    distance: float | None = None

    class Meta:
        database = client


def finds(query: FindQuery, numbers: Iterable[int], what: str) -> None:
    eq([int(model.pk) for model in query.sort_by("age").all()], list(numbers), what)


def create_indexes() -> None:
    if IS_CLUSTER:
        # The migrator reads an attribute that redis-py's cluster client lacks.
        for model in (Customer, Person):
            server.execute_command(f"FT.CREATE {model.Meta.index_name} {model.redisearch_schema()}")
    else:
        Migrator().run()
        migrator = Migrator()
        migrator.detect_migrations()
        eq(migrator.migrations, [], "no migration is pending")


def save() -> None:
    for number in range(COUNT):
        Customer(
            pk=str(number),
            name=f"name {number % 3}",
            age=20 + number,
            bio="likes running" if number % 2 else "reads books",
            joined=datetime(2020, 1, 1 + number),
        ).save()
        Person(
            pk=str(number),
            name=f"p{number:02}",
            email=f"a.{number}@x-y.example",
            age=20 + number,
            active=number % 2 == 0,
            skills=["common", f"s{number % 4}"],
            address=Address(city=f"New Town {number % 3}"),
            position=(10 + number, 10),
            embedding=[number, 1.0],
        ).save()
    eq(masters_have_keys(), {True}, "every master has documents")
    eq(Customer.get("4").joined.day, 5, "a hash by its key")
    eq(Person.get("4").address.city, "New Town 1", "a document by its key")


def query_hashes() -> None:
    finds(Customer.find(Customer.name == "name 1"), [1, 4, 7, 10], "a tag with a space")
    finds(Customer.find((Customer.name != "name 1") & (Customer.age > 27)), [8, 9, 11], "a negation and a range")
    finds(Customer.find(Customer.bio % "run"), range(1, COUNT, 2), "a word stem")
    finds(Customer.find(Customer.joined > datetime(2020, 1, 10)), [10, 11], "a date")


def query_documents() -> None:
    finds(Person.find(Person.email == "a.3@x-y.example"), [3], "a tag with punctuation")
    finds(Person.find(~(Person.age < 30) | (Person.name == "p01")), [1, 10, 11], "a negation in a union")
    finds(Person.find(Person.skills << ["s1", "s2"]), [1, 2, 5, 6, 9, 10], "elements of an array")
    finds(Person.find(Person.name >> ["p00", "p01"]), range(2, COUNT), "excluded tags")
    finds(Person.find(Person.active == True), range(0, COUNT, 2), "a boolean")  # noqa: E712
    finds(Person.find(Person.address.city == "New Town 2"), [2, 5, 8, 11], "an embedded model")
    finds(Person.find(Person.name.startswith("p1")), [10, 11], "a prefix")
    finds(Person.find(Person.email.endswith("1@x-y.example")), [1, 11], "a suffix")
    finds(Person.find(Person.email.contains(".10")), [10], "an infix")
    # Consecutive positions are 110 km apart.
    circle = GeoFilter(longitude=10, latitude=10, radius=250, unit="km")
    finds(Person.find(Person.position == circle), [0, 1, 2], "a radius")

    vector = struct.pack("2f", 4.25, 1)
    knn = KNNExpression(k=3, vector_field=Person.embedding, score_field=Person.distance, reference_vector=vector)
    nearest = [(int(person.pk), person.distance) for person in Person.find(knn=knn).all()]
    eq(nearest, [(number, (number - 4.25) ** 2) for number in (4, 5, 3)], "the nearest vectors")

    eq(Person.find().count(), COUNT, "the count")
    eq([person.name for person in Person.find().sort_by("-name").page(2, 3)], ["p09", "p08", "p07"], "a page")
    eq(Person.find(Person.age == 22).values("name", "age").all(), [{"name": "p02", "age": 22}], "a projection")


def modify() -> None:
    Person.find(Person.age == 22).update(age=99)
    finds(Person.find(Person.age > 30), [11, 2], "an updated document")
    eq(Person.find(Person.age < 22).delete(), 2, "deletion by a query")
    finds(Person.find(), [*range(3, COUNT), 2], "the remaining documents")
    raises(NotFoundError, lambda: Person.get("0"), "a deleted document")

    Customer.get("1").expire(1)
    until(lambda: Customer.find().count() < COUNT, "a hash expires")
    finds(Customer.find(Customer.name == "name 1"), [4, 7, 10], "the remaining hashes")


create_indexes()
save()
query_hashes()
query_documents()
modify()
passed()
