"""Drives confluent-kafka's ShareConsumer for test/conformance, whose shareworker.go defines the commands."""

import sys

import confluent_kafka
from confluent_kafka import AcknowledgeType, Message, ShareConsumer
from dialogue import serve

POLL_SECONDS = 0.1

workers: dict[str, ShareConsumer] = {}
taken: dict[str, list[Message]] = {}


def version() -> list[str]:
    return [confluent_kafka.__version__]


def share(name: str, group: str, topics: str, mode: str, _limit: str, wait: str) -> None:
    config = {"bootstrap.servers": sys.argv[1], "group.id": group, "client.id": group}
    if mode == "explicit":
        config["share.acknowledgement.mode"] = mode
    if wait != "0":
        config["fetch.wait.max.ms"] = wait
    workers[name] = ShareConsumer(config)
    workers[name].subscribe(topics.split(","))


def take(name: str) -> list[str]:
    taken[name] = list(workers[name].poll(POLL_SECONDS))
    for message in taken[name]:
        if message.error():
            raise RuntimeError(message.error())
    return [f"{m.topic()} {m.partition()} {m.offset()} {m.delivery_count()} {m.value().decode()}" for m in taken[name]]


def settle(name: str, *types: str) -> None:
    for message, kind in zip(taken[name], types, strict=True):
        workers[name].acknowledge(message, AcknowledgeType[kind.upper()])


def confirm(name: str) -> list[str]:
    return [f"failed {error}" for error in workers[name].commit_sync().values() if error]


def close(name: str) -> None:
    workers.pop(name).close()


serve({command.__name__: command for command in (version, share, take, settle, confirm, close)})
