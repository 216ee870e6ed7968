CREATE TABLE charges (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, -- the order of charging
    idempotency_key text, -- null for a request without the header
    customer        text NOT NULL,
    sequence        integer NOT NULL,
    cents           integer NOT NULL,
    CONSTRAINT charged_once UNIQUE (idempotency_key)
);
