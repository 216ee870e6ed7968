// Command transactions checks that OnceMQ responds to the edge cases of transactions as Apache
// Kafka does.
//
//	# OnceMQ, against the outcomes in scenarios.txt
//	go test -tags integration ./test/conformance/transactions
//	# Apache Kafka 4.4, which it starts, against the same
//	go run ./test/conformance/transactions
//	# record Kafka's outcomes in scenarios.txt
//	go run ./test/conformance/transactions --write
//
// scenarios.txt describes its own format, and gives the reason for each deliberate difference.
package main

import (
	_ "embed"

	"github.com/oncemq/oncemq/test/internal/stepscript"
)

//go:embed scenarios.txt
var scenarios string

// settings are those of both brokers.
var settings = []string{
	"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
	"transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1", "transaction.max.timeout.ms=900000",
}

var kafkaSettings = []string{"transaction.state.log.min.isr=1", "transaction.abort.timed.out.transaction.cleanup.interval.ms=100"}

var suite = stepscript.Suite{Name: "transactions", Scenarios: scenarios, Settings: settings, KafkaSettings: kafkaSettings, Play: play}

func main() { suite.Main() }
