-- This upgrades the tables of an outbox from schema version 1. It rewrites no row, and can run twice.
ALTER TABLE {outbox}
    DROP CONSTRAINT IF EXISTS {headers_constraint},
    ADD CONSTRAINT {headers_constraint} CHECK (
        {headers_check}) NOT VALID;

ALTER TABLE {topics}
    ADD COLUMN IF NOT EXISTS confirmed_at timestamptz,
    ADD COLUMN IF NOT EXISTS partitions   jsonb,
    ADD COLUMN IF NOT EXISTS last_records jsonb,
    ADD COLUMN IF NOT EXISTS ordered_in   text;

GRANT SELECT ON SEQUENCE {sequence} TO PUBLIC;

COMMENT ON TABLE {outbox} IS '{version}';
