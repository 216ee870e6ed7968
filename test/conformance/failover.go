package main

import "slices"

// failoverAdvice is what --failover follows while nodes crash.
var failoverAdvice = during(crashes,
	advice{name: "idempotent"}.each(ownCommand, "franz-go", "sarama", "kcat", "java", "java-3.9", "confluent-kafka", "kafka-python", "platformatic"),
	advice{name: "idempotent"}.slowly("java-2.8", "confluent-kafka-1.9"),
	advice{name: "idempotent, no record key", options: "no-record-key"}.slowly(
		"franz-go", "sarama", "java", "java-2.8", "confluent-kafka", "confluent-kafka-1.9", "kafka-python", "platformatic"),

	advice{name: "idempotency keys", keys: true}.each("kafka-go", "kcat"),
	advice{name: "idempotency keys", keys: true}.slowly("sarama-1.61.0", "sarama-1.47", "sarama-1.29", "kafka-python-2.0"),
	advice{name: "idempotency keys, no record key", options: "no-record-key", keys: true}.slowly("kafka-go", "kafka-python-2.0"),
	advice{name: "a new producer after INVALID_RECORD", keys: true, invalid: 1}.each("kafka-python"),

	kafkajsAdvice,
)

// kafkajsAdvice has one message in each send, unless it says otherwise.
var kafkajsAdvice = slices.Concat(
	advice{name: "idempotency keys", keys: true}.each("kafkajs"),
	advice{name: "idempotency keys, no record key", options: "no-record-key", keys: true}.slowly("kafkajs"),
	advice{name: "idempotency keys in partition scope", keys: true, config: partitionScope}.slowly("kafkajs"),
	advice{name: "idempotency keys in partition scope, no record key", options: "no-record-key",
		keys: true, config: partitionScope, harm: duplicates}.slowly("kafkajs"),
	advice{name: "idempotency keys, many messages in a send", options: "together", keys: true, harm: loses}.each("kafkajs"),

	advice{name: "idempotent, idempotency keys", options: "idempotent", keys: true, shows: reusedSequence("keys")}.each("kafkajs"),
	advice{name: "idempotent, idempotency keys, no record key", options: "idempotent no-record-key",
		keys: true, shows: reusedSequence("keys")}.each("kafkajs"),

	advice{name: "idempotent", options: "idempotent", mayFail: true, shows: reusedSequence("rejected")}.each("kafkajs"),
	advice{name: "idempotent, a partition instead of a record key", options: "idempotent no-record-key set-partition",
		mayFail: true, shows: reusedSequence("rejected")}.each("kafkajs"),
	advice{name: "idempotent, no record key", options: "idempotent no-record-key", mayFail: true, harm: duplicates}.slowly("kafkajs"),

	advice{name: "idempotent, one send at a time", options: "idempotent serial", mayFail: true}.each("kafkajs"),
	advice{name: "idempotent, one send at a time, a partition instead of a record key",
		options: "idempotent serial no-record-key set-partition", mayFail: true}.slowly("kafkajs"),
	advice{name: "idempotent, one send at a time, no record key", options: "idempotent serial no-record-key",
		mayFail: true, harm: duplicates}.each("kafkajs"),

	advice{name: "idempotent, reuse acknowledged", options: "idempotent", config: acknowledgeReuse, mayFail: true, harm: loses}.each("kafkajs"),
	advice{name: "idempotent, many messages in a send", options: "idempotent together", mayFail: true, harm: loses}.each("kafkajs"),
)
