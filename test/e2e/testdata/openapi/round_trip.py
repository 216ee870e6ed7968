"""Usage: round_trip.py URL AVRO_BASE64

Calls every operation of a client that was generated from the node's OpenAPI description. The Avro
record is a payment of customer 7.
"""

import base64
import importlib
import io
import json
import pkgutil
import sys
from typing import Any

import attrs
from oncemq import Client, models
from oncemq.api import default as operations
from oncemq.types import File

client = Client(base_url=sys.argv[1])
uncalled = {module.name for module in pkgutil.iter_modules(operations.__path__)}


def call(operation: str, *path: str | int, status: int = 200, **arguments: Any) -> Any:
    """Returns the parsed response, whose model must hold exactly what the node has sent."""
    module = importlib.import_module(f"{operations.__name__}.{operation}")
    response = module.sync_detailed(*path, client=client, **arguments)
    assert response.status_code == status, (operation, response.status_code, response.content)
    if hasattr(response.parsed, "to_dict"):
        assert response.parsed.to_dict() == json.loads(response.content), operation
        check_described(operation, response.parsed)
    uncalled.discard(operation)
    return response.parsed


def check_described(place: str, value: Any) -> None:
    """Fails if a model has a field that the description lacks. A map has no declared fields."""
    if isinstance(value, list):
        for item in value:
            check_described(place, item)
    elif attrs.has(type(value)):
        declared = [f.name for f in attrs.fields(type(value)) if f.name != "additional_properties"]
        unknown = getattr(value, "additional_properties", None)
        assert not (declared and unknown), (place, unknown)
        for name in declared:
            check_described(f"{place}.{name}", getattr(value, name))


def produce() -> None:
    configs = {"dedup.by": "header", "dedup.conflict": "dead-letter"}
    topic = models.NewTopic.from_dict({"topic": "payments", "partition_count": 1, "configs": configs})
    call("create_topic", body=topic, status=201)
    assert call("create_topic", body=topic, status=409).error.code == "TOPIC_ALREADY_EXISTS"

    one = models.NewRecord(key="customer-1", value="40.00")
    assert call("produce_record", "payments", body=one, idempotency_key="a").offset == 0
    records = [
        models.NewBatchRecord(key="customer-1", value="41.00", idempotency_key="a"),
        models.NewBatchRecord(value={"base64": sys.argv[2]}, idempotency_key="b"),
    ]
    results = call("produce_batch", "payments", body=models.NewBatch(records=records)).results
    assert [(r.offset, r.duplicate) for r in results] == [(0, True), (1, False)], results
    lines = File(payload=io.BytesIO(b'{"value": null, "idempotency_key": "c"}\n'))
    assert call("produce_batch", "payments", body=lines).stored == 1
    oversized = models.NewBatch(records=[models.NewBatchRecord(value="x" * 2**21, idempotency_key="d")])
    assert call("produce_batch", "payments", body=oversized, status=422).failed == 1


def read() -> None:
    records = call("read_records", "payments").records
    assert [r.value for r in records[::2]] == ["40.00", None], records
    assert json.loads(records[1].decoded_value.json)["customer"] == {"id": 7}
    assert call("get_record_value", "payments", 0, 1).payload.read() == base64.b64decode(sys.argv[2])
    assert call("look_up_key", "payments", key="b").holders[0].offset == 1
    assert call("look_up_key", "payments", key="a").has_conflicts
    assert call("list_producers", "payments").total > 0

    conditions = {"field": ["customer.id=7"], "header": ["idempotency-key"]}
    page = call("search_records", "payments", **conditions)
    found = page.records
    while page.cursor is not None:
        page = call("search_records", "payments", cursor=page.cursor, **conditions)
        found += page.records
    assert [r.offset for r in found] == [1], found
    assert json.loads(call("download_matches", "payments", **conditions).payload.read())["offset"] == 1


def consume() -> None:
    for offsets in [0, 1], [2], []:
        page = call("consume_records", "billing", topic="payments", limit=2, decode=True)
        assert [r.offset for r in page.records] == offsets, page
        call("commit_offsets", "billing", body=page.commit)
    call("reset_group", "billing", body=models.ResetRequest(topic="payments", to="1", execute=True))
    assert call("get_group", "billing").lag == 2
    assert [g.group for g in call("list_groups", topic="payments").groups] == ["billing"]
    assert call("list_topics", activity=True).topics[0].activity.max_lag == 2
    assert call("delete_group", "billing").deleted


def queue() -> None:
    group = models.NewGroup(group="workers", share=True, topics=["payments"])
    assert call("create_group", body=group, status=201).subscribe == ["payments", "retry.workers"]
    assert call("list_dead_letters", "workers").dead_letters == []
    assert call("retry_dead_letters", "workers", body=models.RetryRequest(all_=True)).retried == 0
    assert call("skip_dead_letters", "workers", body=models.SkipRequest(all_=True)).skipped == 0
    assert call("list_held_keys", "workers").holds == []
    assert call("pause_group", "workers").paused
    assert not call("resume_group", "workers").paused


def resolve() -> None:
    position = call("list_conflicts", "payments", key="a").conflicts[0].position
    key = call("get_conflict", "payments", position).resend_key
    for duplicate in False, True:
        resent = call("resend_conflict", "payments", position, body=models.ResendRequest())
        assert (resent.offset, resent.duplicate, resent.idempotency_key) == (3, duplicate, key), resent


def administer() -> None:
    assert b"openapi:" in call("get_description")
    assert call("get_session").schema_registry
    assert len(call("get_cluster").nodes) == len(call("get_stats").nodes) == 3
    assert len(call("list_listeners").listeners[0].bootstrap_servers) == 3
    assert call("list_settings").nodes == [1, 2, 3]
    checks = {c.check: c for c in call("check_cluster", skip="idempotence").checks}
    assert checks["security"].findings[0].command == "oncemq acl mode enforce"
    assert checks["idempotence"].status == "skipped"
    assert call("get_acl_mode").mode == "audit"
    for operation in "list_users", "list_ac_ls", "list_quotas", "list_denials", "list_transactions":
        assert call(operation).total > 0, operation
    assert call("get_transaction", "ledger").state == "Empty"

    change = models.ConfigChange.from_dict({"set": {"retention.ms": 2**40}})
    call("alter_topic_configs", "payments", body=change)
    values = {c.name: c.value for c in call("get_topic_configs", "payments").configs}
    assert values["retention.ms"] == str(2**40), values
    assert call("delete_topic", "payments", topic_id=call("get_topic", "payments").topic_id).deleted


produce()
read()
consume()
queue()
resolve()
administer()
assert not uncalled, f"the round trip lacks {sorted(uncalled)}"
