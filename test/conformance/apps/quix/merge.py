"""Merges topics into the topic "merged" with Quix Streams.

The arguments are the bootstrap servers, the comma-separated topics and a state directory.
"""

import functools
import sys

from quixstreams import Application
from quixstreams.dataframe import StreamingDataFrame


def main(bootstrap: str, topics: str, state_dir: str) -> None:
    app = Application(
        broker_address=bootstrap,
        consumer_group="merge",
        auto_offset_reset="earliest",
        commit_interval=0.2,
        state_dir=state_dir,
        consumer_extra_config={"session.timeout.ms": 120000},  # outlasts any failover
    )
    inputs = [app.topic(name, value_deserializer="bytes") for name in topics.split(",")]
    streams = [app.dataframe(topic) for topic in inputs]

    # concat orders the records by time. So once it has processed what it has of one topic, it takes
    # nothing from the others until its position in that topic is at the high watermark.
    merged = functools.reduce(StreamingDataFrame.concat, streams)
    merged.to_topic(app.topic("merged", value_serializer="bytes"))
    app.run()


if __name__ == "__main__":
    main(*sys.argv[1:])
