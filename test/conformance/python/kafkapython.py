"""Drives kafka-python for test/conformance."""

import sys

import kafka
from dialogue import ISOLATION, SHORT_FETCH_WAIT_MS, batches, serve, values
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource

broker = sys.argv[1]
admin = KafkaAdminClient(bootstrap_servers=broker)
reading = {"isolation_level": ISOLATION, "fetch_max_wait_ms": SHORT_FETCH_WAIT_MS} if ISOLATION else {}
consumer = KafkaConsumer(bootstrap_servers=broker, **reading)
member = None  # of a consumer group


def create(topic, partitions):
    admin.create_topics({topic: {"num_partitions": int(partitions)}})


def produce(topic, partition, codec, path):
    with KafkaProducer(bootstrap_servers=broker, compression_type=None if codec == "none" else codec) as producer:
        for some in values(path):
            for future in [producer.send(topic, value.encode(), partition=int(partition)) for value in some]:
                future.get()


def send(topic, partition, codec, path, mode):
    futures = []
    with KafkaProducer(bootstrap_servers=broker, compression_type=None if codec == "none" else codec,
                       enable_idempotence=mode == "idempotent", linger_ms=60000) as producer:
        for batch in batches(path):
            futures += [producer.send(topic, value, key, [("idempotency-key", key)], int(partition)) for key, value in batch]
            producer.flush()
    return [future.get().offset for future in futures]


def read(topic, partition, start, count):
    at = TopicPartition(topic, int(partition))
    consumer.assign([at])
    consumer.seek(at, int(start))
    records = []
    while len(records) < int(count):
        records += consumer.poll(timeout_ms=1000).get(at, [])
    return [f"{r.offset} {r.timestamp} {r.value.decode()}" for r in records[: int(count)]]


def drain(topic: str, partition: str, start: str) -> list[str]:
    at = TopicPartition(topic, int(partition))
    consumer.assign([at])
    consumer.seek(at, int(start))
    end = consumer.end_offsets([at])[at]
    records = []
    while consumer.position(at) != end:
        records += consumer.poll(timeout_ms=100).get(at, [])
    return [f"{r.offset} {r.timestamp} {r.value.decode()}" for r in records] + [str(consumer.position(at))]


def offset(topic, partition, at):
    partition = TopicPartition(topic, int(partition))
    if at == "earliest":
        return [consumer.beginning_offsets([partition])[partition]]
    if at == "latest":
        return [consumer.end_offsets([partition])[partition]]
    return [consumer.offsets_for_times({partition: int(at)})[partition].offset]


def join(group, topic):
    global member
    member = KafkaConsumer(topic, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest",
                           enable_auto_commit=False, session_timeout_ms=6000, heartbeat_interval_ms=1000)


def poll():
    records = sum(member.poll(timeout_ms=1000).values(), [])
    return [f"{r.partition} {r.offset} {r.value.decode()}" for r in records]


def group(name):
    offsets = admin.list_group_offsets(name)[name]
    state = admin.describe_groups([name])[name]["group_state"]
    return [state, *sorted(f"{partition.partition} {committed.offset}" for partition, committed in offsets.items())]


def describe(topic):
    partitions = admin.describe_topics([topic])[0]["partitions"]
    return [f"{p['partition_index']} {p['leader_id']}" for p in sorted(partitions, key=lambda p: p["partition_index"])]


def setting(topic, name):
    return [admin.describe_configs([ConfigResource("topic", topic)], config_filter="all")["topic"][topic][name]["value"]]


def transact(topic, id):
    with KafkaProducer(bootstrap_servers=broker, transactional_id=id) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(topic, b"never").get()
        producer.commit_transaction()


serve({
    "version": lambda: [kafka.__version__],
    "create": create,
    "produce": produce,
    "send": send,
    "read": read,
    "drain": drain,
    "offset": offset,
    "join": join,
    "poll": poll,
    "commit": lambda: member.commit(),
    "leave": lambda: member.close(),
    "group": group,
    "deletegroup": lambda name: admin.delete_groups([name]) and None,
    "describe": describe,
    "setting": setting,
    "set": lambda topic, name, value: admin.alter_configs([ConfigResource("topic", topic, {name: value})]) and None,
    "grow": lambda topic, partitions: admin.create_partitions({topic: int(partitions)}) and None,
    "trim": lambda topic, partition, before: admin.delete_records({TopicPartition(topic, int(partition)): int(before)}) and None,
    "delete": lambda topic: admin.delete_topics([topic]) and None,
    "transact": transact,
})
