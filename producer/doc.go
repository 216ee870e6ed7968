// Package producer sends records to OnceMQ or Apache Kafka, once and in order.
//
// [New] takes Kafka's producer properties and has the defaults of Kafka 4, so a producer is
// idempotent unless its properties say otherwise: it retries until delivery.timeout.ms, and the
// broker stores each record once. Batching and retries are those of franz-go.
//
// A send without an error has succeeded, even if its [Metadata] has no offset.
//
// # Failed sends
//
// The error of a failed send is a [*SendError] that matches exactly one of two errors:
//
//   - [ErrNotStored]: the record is not in the log and never will be. Sending it again is safe.
//   - [ErrInDoubt]: the record may be in the log, now or later. Sending it again can create a
//     duplicate, unless it has an idempotency key.
//
// A producer remains usable after any failure.
//
// # Idempotency keys
//
// On a OnceMQ topic with dedup.by=header, a record with an IdempotencyKey is stored once, however
// often and by whichever producer it is sent within the topic's dedup.window.ms. Each partition has
// its own keys, so every send must have the same Key and Partition, and the partition count must
// stay the same. [Metadata] tells a duplicate where the protocol allows it.
//
// The send fails with [ErrKeyIgnored] on any other topic or broker. The producer reads the topic's
// settings again every 5 seconds while it sends, and relies on none that are older than 15.
//
// # Order
//
// With idempotence, records of one partition are stored in the order in which they were sent. When
// a record in the buffer fails, the records behind it in that partition fail with it. A record
// that failed in doubt may be stored after later ones.
//
// # Properties
//
// Only bootstrap.servers is required. The others, with their defaults:
//
//	acks=all
//	batch.size=16384
//	buffer.memory=33554432
//	client.id=producer-N
//	compression.type=none
//	connections.max.idle.ms=540000
//	delivery.timeout.ms=120000
//	enable.idempotence=true
//	linger.ms=5
//	max.block.ms=60000
//	max.in.flight.requests.per.connection=5
//	max.request.size=1048576
//	metadata.max.age.ms=300000
//	request.timeout.ms=30000
//	retries=2147483647
//	retry.backoff.max.ms=1000
//	retry.backoff.ms=100
//	security.protocol=PLAINTEXT
//	socket.connection.setup.timeout.ms=10000
//
// As in Kafka, acks=1, acks=0 and retries=0 turn idempotence off with a warning, and are errors
// together with enable.idempotence=true. More than five requests in flight need
// enable.idempotence=false. Any other property is a [*ConfigError] unless its value describes what
// the producer does anyway. Transactions are not supported.
//
// # Security
//
// TLS and SASL take the properties of the Java client or of librdkafka:
//
//	security.protocol=SASL_SSL
//	ssl.ca.location=ca.crt
//	sasl.mechanism=SCRAM-SHA-512
//	sasl.username=app
//	sasl.password.file=app.pw
//
// sasl.password, sasl.jaas.config, client certificates in PEM and OAUTHBEARER work too. A program
// that has the values at hand uses [WithTLS], [WithPassword] and [WithToken] instead.
//
// A send fails with [ErrAuthentication] without waiting for a timeout if every broker refuses the
// connection, and with [ErrAuthorization] if the ACLs deny it.
package producer
