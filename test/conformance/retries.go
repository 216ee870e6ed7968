package main

import (
	"slices"
	"time"
)

// retryAdvice is what --retries follows while responses are lost.
var retryAdvice = slices.Concat(plainRetries, changedRetries, retriesWithoutProducerID, deliveryTimeouts, longOutages)

// quickReconnect keeps librdkafka from waiting up to 10 s after each closed connection.
const quickReconnect = " reconnect.backoff.max.ms=100"

// plainRetries has old and new versions, with and without record keys.
var plainRetries = during(lostResponses,
	advice{name: "idempotent", shows: retried, quiet: true}.each("java-2.8"),
	advice{name: "idempotent", options: quickReconnect, shows: retried, quiet: true}.each("confluent-kafka-1.9"),
	advice{name: "idempotent, no record key", options: "no-record-key", shows: retried, quiet: true}.each("sarama", "franz-go", "kafka-python"),
	advice{name: "idempotent, no record key", options: "no-record-key", shows: retried, quiet: true}.slowly("java", "java-2.8", "sarama-1.61.0"),
	advice{name: "idempotent, no record key", options: "no-record-key" + quickReconnect,
		shows: retried, quiet: true}.each("confluent-kafka", "confluent-kafka-1.9"),

	advice{name: "idempotency keys", keys: true, shows: knownKey, quiet: true}.each("kafka-python-2.0"),
	advice{name: "idempotency keys, no record key", options: "no-record-key", keys: true, shows: knownKey, quiet: true}.each("kafka-python-2.0"),

	// Before 1.48, sarama builds new batches from the messages that it retries and from newer ones.
	advice{name: "idempotent", mayFail: true, harm: duplicates}.slowly("sarama-1.29"),
	advice{name: "idempotent, idempotency keys", keys: true, shows: knownKey}.each("sarama-1.29"),
	advice{name: "idempotent, idempotency keys", keys: true, shows: knownKey}.slowly("sarama-1.38", "sarama-1.47"),
	advice{name: "idempotent, idempotency keys, no record key", options: "no-record-key", keys: true, shows: knownKey}.each("sarama-1.29"),
)

// changedRetries has what can make a retry differ from its original. Old versions of sarama send one
// message at a time here, so that a retry has the sequences of its original.
var changedRetries = during(lostResponses,
	advice{name: "tracing, no record key", options: "trace-interceptor no-record-key", shows: retried, quiet: true}.each("java-2.8"),
	advice{name: "tracing", options: "trace-interceptor", shows: retried, quiet: true}.each("java", "sarama", "franz-go"),

	withOldSarama(advice{name: "tracing", options: "serial trace-interceptor", shows: changedRetry, quiet: true}),
	withOldSarama(advice{name: "idempotency keys from an interceptor", options: "serial key-interceptor",
		keys: true, shows: changedRetry, quiet: true}),
	withOldSarama(advice{name: "idempotency keys, unstable encoder", options: "serial unstable-encoder",
		keys: true, shows: changedRetry, quiet: true}),
	withOldSarama(advice{name: "the key's header on an ordinary topic, unstable encoder",
		options: "serial unstable-encoder idempotency-key", shows: changedRetry, quiet: true}),

	// Without an idempotency key, the broker cannot tell such a retry from a new record.
	advice{name: "unstable encoder", options: "serial unstable-encoder",
		mayFail: true, shows: reusedSequence("rejected")}.each("sarama-1.29"),
)

func withOldSarama(a advice) []advice {
	return slices.Concat(a.each("sarama-1.29"), a.slowly("sarama-1.38", "sarama-1.47"))
}

// retriesWithoutProducerID has a client that ignores the error of InitProducerId. Each of its failed
// sends raises its epoch, which begins at -1.
var retriesWithoutProducerID = during(failedInit,
	advice{name: "idempotent", options: "serial", harm: duplicates, shows: noProducerID}.each("sarama-1.29"),
	advice{name: "idempotency keys, after failed sends", options: "serial", keys: true, invalid: 2, shows: noProducerID}.each("sarama-1.29"),
)

// With these options a client gives up on a record after at most 2 s. It still has the next records
// in flight then, which are stored and younger.
const (
	javaTimeout       = "paced slow-callback linger.ms=0 request.timeout.ms=2000 delivery.timeout.ms=2000"
	librdkafkaTimeout = "paced message.timeout.ms=2000" + quickReconnect
	pythonTimeout     = "paced request_timeout_ms=600 delivery_timeout_ms=2000"
	franzTimeout      = "paced RequestTimeout=600 RecordDeliveryTimeout=2000"
	saramaTimeout     = "paced Net.ReadTimeout=300 Producer.Retry.Max=1"
	ownTimeout        = "paced request.timeout.ms=300 delivery.timeout.ms=2000"
)

// With these options a client never gives up.
const (
	javaNoTimeout       = "paced delivery.timeout.ms=2147483647"
	librdkafkaNoTimeout = "paced message.timeout.ms=0"
)

var deliveryTimeouts = during(outage(2100*time.Millisecond, 2),
	withJava(advice{name: "delivery timeout", options: javaTimeout, mayFail: true, harm: duplicates, shows: newEpochResend}),
	withJava(advice{name: "delivery timeout, idempotency keys", options: javaTimeout, keys: true, shows: knownKey, quiet: true}),
	withJava(advice{name: "delivery timeout, one request in flight", options: javaTimeout + " max.in.flight.requests.per.connection=1",
		mayFail: true, quiet: true}),
	withJava(advice{name: "no delivery timeout", options: javaNoTimeout + " request.timeout.ms=600", shows: retried, quiet: true}),

	withLibrdkafka(advice{name: "delivery timeout", options: librdkafkaTimeout, mayFail: true, harm: duplicates, shows: newEpochResend}),
	withLibrdkafka(advice{name: "delivery timeout, idempotency keys", options: librdkafkaTimeout, keys: true, shows: knownKey, quiet: true}),
	withLibrdkafka(advice{name: "no delivery timeout", options: librdkafkaNoTimeout + " socket.timeout.ms=1000" + quickReconnect,
		shows: retried, quiet: true}),
	advice{name: "delivery timeout, gapless guarantee", options: librdkafkaTimeout + " enable.gapless.guarantee=true",
		mayFail: true, harm: duplicates}.slowly("confluent-kafka"),

	advice{name: "delivery timeout", options: pythonTimeout, mayFail: true, shows: retried, quiet: true}.each("kafka-python"),
	advice{name: "delivery timeout", options: franzTimeout, mayFail: true, shows: retried, quiet: true}.each("franz-go"),
	advice{name: "delivery timeout", options: ownTimeout, mayFail: true, shows: retried, quiet: true}.each(ownPackage),

	// Before 1.61.1, sarama sends waiting messages under its new epoch with their old sequences.
	advice{name: "too few retries", options: saramaTimeout, mayFail: true, shows: retried, quiet: true}.each("sarama"),
	advice{name: "too few retries", options: saramaTimeout, mayFail: true, shows: reusedSequence("rejected")}.slowly("sarama-1.61.0"),
	advice{name: "too few retries, reuse acknowledged", options: saramaTimeout,
		config: acknowledgeReuse, mayFail: true, harm: loses}.slowly("sarama-1.61.0"),
	advice{name: "too few retries, idempotency keys", options: saramaTimeout, keys: true, shows: knownKey}.slowly("sarama-1.61.0", "sarama-1.29"),
)

func withJava(a advice) []advice { return slices.Concat(a.each("java"), a.slowly("java-2.8")) }

func withLibrdkafka(a advice) []advice {
	return slices.Concat(a.each("confluent-kafka"), a.slowly("confluent-kafka-1.9"))
}

// longOutages outlast the default delivery timeouts, of which librdkafka's 5 minutes is the longest.
var longOutages = during(outage(330*time.Second, 1),
	advice{name: "no delivery timeout", options: javaNoTimeout, shows: retried, quiet: true}.slowly("java", "java-2.8"),
	advice{name: "no delivery timeout", options: librdkafkaNoTimeout, shows: retried, quiet: true}.slowly("confluent-kafka", "confluent-kafka-1.9"),
	advice{name: "defaults", options: "paced", shows: retried, quiet: true}.slowly("franz-go", "platformatic"),
)
