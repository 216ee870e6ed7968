// Package producer sends records to OnceMQ or Apache Kafka, once and in order.
//
// [New] takes Kafka's producer properties and has the defaults of Kafka 4, so a producer is
// idempotent unless its properties say otherwise: it retries until delivery.timeout.ms, and the
// broker stores each record once. It builds its own batches, and uses franz-go for connections.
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
// A record is not stored if it was never written to a connection, or if every attempt was rejected.
// A broker that has expired the producer can store a batch behind a rejected one, so the producer
// waits for that batch's response before it reports its records.
//
// A record is in doubt if an attempt of its batch was not rejected: it got no response, an error
// that can follow the append, or a success after an earlier batch had failed. With acks=0, a record
// can also be in doubt if it fails while its connection is being opened.
//
// A producer remains usable after any failure. After OUT_OF_ORDER_SEQUENCE_NUMBER or
// UNKNOWN_PRODUCER_ID it fails the partition's buffered records and takes a new producer ID, because
// resending them under a new epoch could store them twice. When a topic is deleted, the records
// buffered for it, or else the next record, fail with UNKNOWN_TOPIC_ID.
//
// Keep delivery.timeout.ms well below the broker's producer.id.expiration.ms. The broker cannot
// recognize the retry of a producer that has expired.
//
// # Idempotency keys
//
// On a OnceMQ topic with dedup.by=header, only the first record with a given IdempotencyKey is
// stored within the topic's dedup.window.ms, whichever producer sends it.
// [Producer.SendWithReceipt] reports whether a record was stored, a duplicate or a conflict, and
// [Producer.LookupKey] finds the stored record.
//
// With the default, dedup.scope=topic, a key holds in all partitions. While one of them is
// unavailable, the producer retries records with new keys until delivery.timeout.ms. With
// dedup.scope=partition each partition has its own keys, so every send must have the same Key and
// Partition, other clients must use the same partitioner, and the partition count must stay the
// same.
//
// A record with a known IdempotencyKey and another Key or Value is a conflict. By default its send
// fails with [ErrConflict], and `oncemq key conflicts` shows the payload. No other record fails with
// it, and the others keep their order. With idempotence, their batch needs one retry for that. A
// broker that does not support cluster version 6 fails the whole batch. With
// dedup.conflict=dead-letter or drop the send succeeds although the payload is not stored, which
// only its [Receipt] tells.
//
// The send fails with [ErrKeyIgnored] if the topic lacks dedup.by=header. While it sends, the
// producer reads the topic's settings every 5 seconds, and relies on none older than 15 seconds. A
// lower metadata.max.age.ms shortens both times. If dedup.by is removed from the topic, keys are
// ignored without an error until the producer notices, and for records already in the buffer.
// Reading the settings needs DESCRIBE_CONFIGS, which `oncemq acl allow --produce` grants.
//
// # Order
//
// With idempotence, records of one partition are stored in the order in which they were sent. A
// conflict, or a record above the topic's max.message.bytes, fails alone. When any other record in
// the buffer fails, the records behind it in that partition fail with it. A record that failed in
// doubt may be stored after later ones.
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
// the producer does anyway. It writes no transactions; use franz-go for those.
//
// delivery.timeout.ms must be at least linger.ms plus request.timeout.ms. If it is not set, the
// producer raises the default as needed and logs a warning.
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
// sasl.password, sasl.jaas.config, PEM, PKCS #12 or JKS stores and OAUTHBEARER work too. A program
// that has the values at hand uses [WithTLS], [WithPassword] and [WithToken] instead. An ssl.*
// or sasl.* property that security.protocol does not use is an error. For certificates with a
// negative serial number, add "godebug x509negativeserial=1" to your go.mod.
//
// Certificate and password files are read once. To renew a client certificate while the program
// runs, pass a GetClientCertificate function to [WithTLS].
//
// A send fails with [ErrAuthentication] without waiting for a timeout if every broker refuses the
// connection, and with [ErrAuthorization] if the ACLs deny it. While any broker works, or while
// a token endpoint is down, the producer retries until delivery.timeout.ms.
//
// # Differences from the Java client
//
// Timeouts and retries:
//
//   - linger.ms is at most 1 minute, connections.max.idle.ms 15 minutes and metadata.max.age.ms
//     1 hour. A larger value is lowered with a warning. request.timeout.ms is at least 100.
//   - The broker gets request.timeout.ms. The producer waits as long again, up to 10 seconds,
//     before it closes the connection.
//   - A failed connection attempt counts toward retries. Leave retries at its default, and limit
//     the attempts with delivery.timeout.ms.
//
// Batches and memory:
//
//   - buffer.memory counts keys, values and headers. The buffer also holds at most 50,000 records.
//   - A batch that begins with a record above batch.size (at least 512 bytes) takes further records,
//     up to max.request.size and the topic's max.message.bytes.
//   - A rejected batch is not split. The producer reads max.message.bytes at its first record for
//     a topic and keeps batches within it. Create a new producer after lowering that setting.
//   - Records without a key change partition every 64 KiB.
//   - The producer keeps the metadata of every topic that it has sent to until it is closed.
package producer
