CREATE TABLE bookings (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, -- the order of booking
    idempotency_key text NOT NULL,
    customer        text NOT NULL,
    sequence        integer NOT NULL,
    cents           integer NOT NULL,
    -- Without this constraint, a record that is read twice is booked twice.
    CONSTRAINT booked_once UNIQUE (idempotency_key)
);

CREATE TABLE balances (
    customer text PRIMARY KEY,
    cents    bigint NOT NULL
);

-- Records that need a person. A promoted standby reuses offsets, so a position is not unique.
CREATE TABLE unbooked_records (
    position text NOT NULL,
    reason   text NOT NULL,
    value    bytea
);
CREATE UNIQUE INDEX ON unbooked_records (position, reason, sha256(coalesce(value, '')));
