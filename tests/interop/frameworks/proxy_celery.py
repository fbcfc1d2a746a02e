"""A Celery application with default settings. Its URLs are in Celery's environment variables."""

from celery import Celery

app = Celery("proxy")


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)
