"""Counts words with Faust. Arguments: bootstrap servers, state directory."""

import sys

import faust

app = faust.App(
    "wordcount",
    broker=["kafka://" + server for server in sys.argv[1].split(",")],
    datadir=sys.argv[2],
    web_enabled=False,
    key_serializer="raw",
    value_serializer="raw",
    topic_partitions=3,
    topic_replication_factor=3,
    topic_disable_leader=True,
    broker_commit_interval=0.2,
    broker_session_timeout=120,
    broker_rebalance_timeout=120,
    broker_request_timeout=150,
)
words = app.topic("words", internal=True)
counts = app.topic("counts")
totals = app.Table("totals", default=int)


@app.agent(app.topic("text"))
async def split(lines):
    async for line in lines:
        for word in line.split():
            await words.send(key=word, value=word)


@app.agent(words)
async def count(stream):
    async for word in stream:
        totals[word.decode()] += 1
        await counts.send(key=word, value=b"%d" % totals[word.decode()])


sys.argv[1:] = ["worker", "--loglevel=info"]
app.main()
