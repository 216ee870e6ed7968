"""Drives confluent-kafka (librdkafka) for test/conformance."""

import os
import sys
import time

import confluent_kafka
from confluent_kafka import (Consumer, ConsumerGroupTopicPartitions, KafkaError, Message, Producer, TopicCollection,
                             TopicPartition)
from confluent_kafka.admin import (AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic,
                                   OffsetSpec)
from dialogue import ISOLATION, SEND_BATCH, SHORT_FETCH_WAIT_MS, batches, serve, values

broker = {"bootstrap.servers": sys.argv[1]}
if "CLIENT_PROPERTIES" in os.environ:
    with open(os.environ["CLIENT_PROPERTIES"]) as file:
        broker.update(line.rstrip("\n").split("=", 1) for line in file)
admin = AdminClient(broker)
reading = {**broker, "group.id": "unused"}
if ISOLATION:
    reading |= {"isolation.level": ISOLATION, "fetch.wait.max.ms": SHORT_FETCH_WAIT_MS}
consumer = Consumer(reading)
member = None  # of a consumer group
changes = []  # of its assignment


def create(topic, partitions):
    admin.create_topics([NewTopic(topic, int(partitions))])[topic].result()


def produce(topic, partition, codec, path, pause=0, user=None):
    # By default librdkafka waits up to 10 s before it reconnects.
    producer = Producer({**broker, "enable.idempotence": True, "compression.type": codec, "reconnect.backoff.max.ms": 500})
    errors = []
    for some in values(path):
        for value in some:
            producer.produce(topic, value, partition=int(partition), on_delivery=lambda error, _: error and errors.append(error))
        producer.flush()
        if errors:
            raise RuntimeError(errors[0])
        if user:
            producer.set_sasl_credentials(user, broker["sasl.password"])
        time.sleep(int(pause) / 1000)


def send(topic, partition, codec, path, mode):
    producer = Producer({**broker, "enable.idempotence": mode == "idempotent", "compression.type": codec,
                         "linger.ms": 60000, "batch.num.messages": SEND_BATCH})
    # Records that wait for metadata reach their partition one by one, and flush would send the first alone.
    producer.list_topics(topic)
    reports = []
    for key, value in sum(batches(path), []):
        producer.produce(topic, value, key, int(partition), headers={"idempotency-key": key},
                         on_delivery=lambda error, record: reports.append((error, record.offset())))
    producer.flush()
    for error, _ in reports:
        if error:
            raise RuntimeError(error)
    return [offset for _, offset in reports]


def pay(topic, partition, header, path):
    producer = Producer({**broker, "enable.idempotence": True})
    reports, places = {}, []
    for some in values(path):
        for i, line in enumerate(some):
            key, value = line.split(":")
            producer.produce(topic, value, key or None, int(partition), headers={header: value.split("=")[0]},
                             on_delivery=lambda error, record, i=i: reports.update({i: (error, record)}))
        producer.flush()
        for error, record in map(reports.pop, range(len(some))):
            if error:
                raise RuntimeError(error)
            # confluent-kafka hides negative offsets.
            places.append(f"{record.partition()} {-1 if record.offset() is None else record.offset()}")
    return places


def read(topic, partition, start, count):
    consumer.assign([TopicPartition(topic, int(partition), int(start))])
    records = []
    while len(records) < int(count):
        records += taken(consumer, int(count) - len(records), 60)
    return [format_record(r) for r in records]


def drain(topic: str, partition: str, start: str) -> list[str]:
    draining = Consumer({**reading, "enable.partition.eof": True, "enable.auto.commit": False})
    draining.assign([TopicPartition(topic, int(partition), int(start))])
    lines = []
    while not (record := draining.poll()).error():
        lines.append(format_record(record))
    lines.append(str(draining.position(draining.assignment())[0].offset))
    draining.close()

    if record.error().code() != KafkaError._PARTITION_EOF:
        raise RuntimeError(record.error())
    return lines


def format_record(record: Message) -> str:
    return f"{record.offset()} {record.timestamp()[1]} {record.value().decode()}"


def taken(consumer, most, within):
    records = consumer.consume(most, within)
    for r in records:
        if r.error():
            raise RuntimeError(r.error())
    return records


def offset(topic, partition, at):
    partition = TopicPartition(topic, int(partition))
    special = {"earliest": OffsetSpec.earliest(), "latest": OffsetSpec.latest()}
    spec = special.get(at) or OffsetSpec.for_timestamp(int(at))
    return [admin.list_offsets({partition: spec})[partition].result().offset]


def join(group, topic):
    global member
    member = Consumer({**broker, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                       "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000})
    # With on_revoke, rebalances happen only inside poll, not between a poll and its commit.
    member.subscribe([topic], on_revoke=lambda *_: None)


def subscribe(group, topics, *properties):
    global member
    member = Consumer({**broker, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                       **dict(p.split("=", 1) for p in properties)})

    def callback(how):
        return lambda _, partitions: changes.extend(f"{how} {p.topic} {p.partition} {time.time_ns() // 1000}" for p in partitions)

    member.subscribe(topics.split(","), on_assign=callback("assigned"), on_revoke=callback("revoked"), on_lost=callback("lost"))


def take_changes():
    result, changes[:] = changes[:], []
    return result


def poll():
    return [f"{r.partition()} {r.offset()} {r.value().decode()}" for r in taken(member, 500, 1)]


def commit():
    if any(partition.offset >= 0 for partition in member.position(member.assignment())):
        member.commit(asynchronous=False)


def group(name):
    offsets = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])[name].result().topic_partitions
    state = admin.describe_consumer_groups([name])[name].result().state.name.title()
    return [state, *sorted(f"{committed.partition} {committed.offset}" for committed in offsets)]


def describe(topic):
    found = admin.describe_topics(TopicCollection([topic]))[topic].result()
    return [f"{partition.id} {partition.leader.id}" for partition in sorted(found.partitions, key=lambda p: p.id)]


def setting(topic, name):
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
    return [admin.describe_configs([resource])[resource].result()[name].value]


def change(topic, name, value):
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result()


def trim(topic, partition, before):
    for future in admin.delete_records([TopicPartition(topic, int(partition), int(before))]).values():
        future.result()


def transact(topic, id):
    producer = Producer({**broker, "transactional.id": id})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic, "never")
    producer.commit_transaction()


serve({
    "version": lambda: [f"{confluent_kafka.__version__} with librdkafka {confluent_kafka.libversion()[0]}"],
    "create": create,
    "produce": produce,
    "send": send,
    "pay": pay,
    "read": read,
    "drain": drain,
    "offset": offset,
    "join": join,
    "subscribe": subscribe,
    "changes": take_changes,
    "poll": poll,
    "commit": commit,
    "leave": lambda: member.close(),
    "group": group,
    "deletegroup": lambda name: admin.delete_consumer_groups([name])[name].result(),
    "describe": describe,
    "setting": setting,
    "set": change,
    "grow": lambda topic, partitions: admin.create_partitions([NewPartitions(topic, int(partitions))])[topic].result(),
    "trim": trim,
    "delete": lambda topic: admin.delete_topics([topic])[topic].result(),
    "transact": transact,
})
