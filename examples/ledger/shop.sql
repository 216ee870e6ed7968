-- The shop's database also needs the tables that `oncemq outbox schema` prints.
CREATE TABLE customers (
    customer text PRIMARY KEY,
    payments integer NOT NULL
);

CREATE TABLE payments (
    id       text PRIMARY KEY,
    customer text NOT NULL REFERENCES customers,
    sequence integer NOT NULL,
    cents    integer NOT NULL,
    UNIQUE (customer, sequence)
);
