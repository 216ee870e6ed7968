"""Counts words with Quix Streams. Arguments: bootstrap servers, state directory."""

import sys

from quixstreams import Application

app = Application(
    broker_address=sys.argv[1],
    state_dir=sys.argv[2],
    consumer_group="wordcount",
    auto_offset_reset="earliest",
    commit_interval=0.2,
    consumer_extra_config={"session.timeout.ms": 120000},
    producer_extra_config={"enable.idempotence": True},
)
text = app.topic("text", key_deserializer="str", value_deserializer="str")
counts = app.topic("counts", key_serializer="str", value_serializer="str")


def count(_word, state):
    total = state.get("total", 0) + 1
    state.set("total", total)
    return str(total)


words = app.dataframe(text).apply(str.split, expand=True)
words = words.group_by(lambda word: word, name="words", key_serializer="str", key_deserializer="str")
words.apply(count, stateful=True).to_topic(counts)
app.run()
