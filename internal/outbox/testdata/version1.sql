-- The application inserts a row in its own transaction, and `oncemq outbox run` sends it.
CREATE TABLE "oncemq_outbox" (
    -- The application sets these columns.
    topic           text COLLATE "C" NOT NULL,
    idempotency_key text COLLATE "C" NOT NULL CHECK (octet_length(idempotency_key) BETWEEN 1 AND 1024),
    key             text,  -- the record key, sent as UTF-8
    value           text,
    key_bytes       bytea, -- in place of key, for binary data
    value_bytes     bytea, -- in place of value
    headers         jsonb CHECK (  -- an object of strings
        jsonb_typeof(headers) = 'object' AND NOT headers @? 'strict $.* ? (@.type() != "string")'),

    -- The id gives the order. A larger cache would hand the ids out of order.
    id              bigint GENERATED ALWAYS AS IDENTITY (CACHE 1),
    created_at      timestamptz NOT NULL DEFAULT clock_timestamp(),

    -- The relay sets these columns. The outcome is null while the row is pending.
    first_sent_at   timestamptz,
    outcome         text CHECK (outcome IN ('sent', 'conflict', 'rejected', 'unknown')),
    detail          text,
    done_at         timestamptz,

    PRIMARY KEY (idempotency_key, topic),
    CHECK (key IS NULL OR key_bytes IS NULL),
    CHECK (value IS NULL OR value_bytes IS NULL)
) WITH (
    -- With room in its page, setting first_sent_at changes no index. That doubles the table's size.
    fillfactor = 50,
    -- Each poll reads past the index entries of sent rows until a vacuum has removed them.
    autovacuum_vacuum_scale_factor = 0,
    autovacuum_vacuum_threshold = 100000,
    vacuum_index_cleanup = on
);

-- Add no index that begins with id or topic. The planner may prefer it, and scan all rows at each poll.
CREATE INDEX "oncemq_outbox_pending" ON "oncemq_outbox" (topic, id) WHERE outcome IS NULL;
CREATE INDEX "oncemq_outbox_sent" ON "oncemq_outbox" (topic, done_at) WHERE outcome = 'sent';
CREATE INDEX "oncemq_outbox_failed" ON "oncemq_outbox" (topic, id) WHERE outcome <> 'sent';

-- The relay keeps one row for each topic here.
CREATE TABLE "oncemq_outbox_topics" (
    topic           text COLLATE "C" PRIMARY KEY,
    cluster_id      text,                           -- where the topic's rows were sent
    topic_id        text,
    former_topic_id text,                           -- the topic_id before this one
    epoch           bigint NOT NULL DEFAULT 0,      -- rises with each change of those, or resend
    lease_owner     text,
    lease_until     timestamptz,
    fault           text,                           -- why the rows are not being sent
    needs_resend    boolean NOT NULL DEFAULT false, -- the fault lasts until `oncemq outbox resend`
    deleted_until   timestamptz,                    -- the latest done_at of a deleted row
    missing_since   timestamptz                     -- the start of a resend that needed deleted rows
);

-- The relay checks this comment when it starts.
COMMENT ON TABLE "oncemq_outbox" IS 'OnceMQ outbox, schema version 1';
